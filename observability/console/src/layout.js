// Gives the boxes and the arrows of a map their positions, within the width of the page.

import { Graph, layout } from "./vendor/dagre.esm.js";

/** A map that is too wide for the page may shrink to this share of its size. */
const SCALE_MIN = 0.85;
const [LABEL_WIDTH, LABEL_HEIGHT] = [116, 32];
/** The space between the boxes of a row, between rows, and around the map. */
const [BOX_GAP, ROW_GAP, MARGIN] = [14, 52, 14];

/**
 * @typedef {{ x: number, y: number }} Point
 * @typedef {{ width: number, height: number }} Size
 * @typedef {{ from: string, to: string, hasLabel: boolean }} Edge
 * @typedef {object} Layout
 * @property {number} width
 * @property {number} height
 * @property {boolean} isUpright Whether calls run from top to bottom.
 * @property {(id: string) => Point & Size} box
 * @property {(from: string, to: string) => Point[]} corners The points between the two boxes of an arrow.
 */

/**
 * Arranges the boxes in layers from left to right, or else from top to bottom. If neither fits into `room`, it packs them into rows.
 * @param {Map<string, Size>} boxes
 * @param {Edge[]} edges
 * @param {number} room
 */
export function arrange(boxes, edges, room) {
  const between = edges.filter(({ from, to }) => from !== to);
  for (const isUpright of [false, true]) {
    const layers = layered(boxes, between, isUpright);
    if (layers.width * SCALE_MIN <= room) return layers;
  }
  return packed(boxes, between, room / SCALE_MIN);
}

/** @param {Map<string, Size>} boxes @param {Edge[]} edges @param {boolean} isUpright @returns {Layout} */
function layered(boxes, edges, isUpright) {
  const graph = new Graph().setGraph({
    rankdir: isUpright ? "TB" : "LR",
    nodesep: BOX_GAP,
    edgesep: 6,
    ranksep: edges.some(({ hasLabel }) => hasLabel) || isUpright ? 40 : 76,
    marginx: 4,
    marginy: MARGIN,
  });
  for (const [id, { width, height }] of boxes) graph.setNode(id, { width, height });
  for (const { from, to, hasLabel } of edges)
    graph.setEdge(from, to, { labelpos: "c", width: hasLabel ? LABEL_WIDTH : 0, height: hasLabel ? LABEL_HEIGHT : 0 });
  layout(graph);

  /** @type {Layout["corners"]} */
  const corners = (from, to) => {
    const edge = graph.edge(from, to);
    // The line runs horizontally where it passes below its label.
    const reach = isUpright ? 0 : (Math.sign(graph.node(to).x - graph.node(from).x) * edge.width) / 2;
    const widened = (/** @type {Point} */ { x, y }) =>
      x === edge.x && y === edge.y && reach ? [-reach, 0, reach].map((by) => ({ x: x + by, y })) : { x, y };
    return edge.points.slice(1, -1).flatMap(widened);
  };
  const { width, height } = graph.graph();
  return { width, height, isUpright, box: (id) => graph.node(id), corners };
}

/** Groups the boxes by their distance from where calls enter. Boxes that call nothing and are no actors come last. @param {string[]} ids @param {Edge[]} edges */
function levelsOf(ids, edges) {
  const targetsOf = (/** @type {string} */ id) => edges.filter(({ from }) => from === id).map(({ to }) => to);
  const ends = ids.filter((id) => !id.startsWith("actor") && !targetsOf(id).length);
  const left = new Set(ids.filter((id) => !ends.includes(id)));

  const levels = [];
  let next = [...left].filter((id) => !edges.some(({ to }) => to === id));
  while (left.size) {
    // Nothing leads into a cycle that only calls itself, so any of its boxes begins it.
    const level = next.length ? next : [...left].slice(0, 1);
    for (const id of level) left.delete(id);
    levels.push(level);
    next = [...new Set(level.flatMap(targetsOf))].filter((id) => left.has(id));
  }
  return [...levels, ends];
}

/** Puts each level into as many rows as it needs. Arrows run straight, and may pass behind boxes. @param {Map<string, Size>} boxes @param {Edge[]} edges @param {number} width @returns {Layout} */
function packed(boxes, edges, width) {
  const cell = Math.max(...[...boxes.values()].map((box) => box.width)) + BOX_GAP;
  const [rowLen, step] = [Math.max(1, Math.floor(width / cell)), [...boxes.values()][0].height + ROW_GAP];
  const rows = levelsOf([...boxes.keys()], edges).flatMap((level) =>
    Array.from({ length: Math.ceil(level.length / rowLen) }, (_, at) => level.slice(at * rowLen, (at + 1) * rowLen)),
  );

  const used = Math.min(rowLen, Math.max(...rows.map((row) => row.length)) + 1) * cell;
  const centers = new Map(
    rows.flatMap((row, down) =>
      row.map((id, across) => [id, { x: (used * (across + 0.5)) / row.length, y: step * (down + 0.5) }]),
    ),
  );
  const box = (/** @type {string} */ id) => /** @type {Point & Size} */ ({ ...boxes.get(id), ...centers.get(id) });

  /** @type {Layout["corners"]} */
  const corners = (from, to) => {
    const [start, end] = [box(from), box(to)];
    // An arrow within a row leaves and arrives at the bottom.
    const [out, into] = [end.y >= start.y ? 1 : -1, end.y > start.y ? -1 : 1].map((sign) => (sign * step) / 2);
    const [first, last] = [
      { x: start.x, y: start.y + out },
      { x: end.x, y: end.y + into },
    ];
    return [first, { x: (first.x + last.x) / 2, y: (first.y + last.y) / 2 }, last];
  };
  return { width: used, height: step * rows.length, isUpright: true, box, corners };
}
