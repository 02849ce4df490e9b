// The call graph of an app: routes, actors, providers and outside servers, with their statistics on the arrows.

import { appOf, isBuiltIn, percent, percentile, rate, short } from "./format.js";
import { isDown } from "./problems.js";
import { address, matches } from "./ui.js";
import { Graph, layout } from "./vendor/dagre.esm.js";
import { html, svg } from "./vendor/lit-html.js";

/** The maximum number of arrows. A larger graph is unreadable. */
const ARROWS_MAX = 40;
const [NODE_HEIGHT, CHARACTER_WIDTH, NAME_LEN_MAX] = [44, 8, 28];

/** A node or an arrow stays red for this long after its last error. */
const FAILING_MS = 15_000;
/** An arrow is slow if its 95th percentile is longer. */
const SLOW_MS = 1000;
/** Below this width of the window, the map runs from top to bottom. */
const NARROW = 860;

/** @typedef {{ actors: Api["Actor"][], problems: Api["LatticeProblem"][] }} State */

/** @param {Api["StatsRow"] | undefined} row */
const fails = (row) => Boolean(row?.errors) && (row?.last_error_age_ms ?? 0) < FAILING_MS;

/** Nodes are named `KIND NAME`. @typedef {{ from: string, to: string, row?: Api["StatsRow"], things?: string }} Arrow */

/** @param {Api["App"]} app @param {Api["Link"][]} links @param {Api["Subscription"][]} subscriptions @param {Api["Stats"]} stats */
function arrowsOf(app, links, subscriptions, stats) {
  /** @type {Map<string, Arrow>} */
  const arrows = new Map();
  /** @param {string} from @param {string} to @param {Api["StatsRow"]} [row] @param {string} [things] What passes, unless it is calls. */
  const add = (from, to, row, things) => arrows.set(`${from} ${to}`, { from, to, row, things });
  for (const { host, path, actor } of app.routes) add(`route ${host ?? ""}${path}`, `actor ${actor}`);
  for (const { actor, provider } of subscriptions)
    if (appOf(actor) === app.name) add(`provider ${provider}`, `actor ${actor}`);
  const users = Map.groupBy(links, ({ target }) => ("name" in target ? `${target.kind} ${target.name}` : ""));
  for (const [to, all] of users) {
    for (const { actor } of all.filter((link) => to && appOf(link.actor) === app.name)) add(`actor ${actor}`, to);
  }
  for (const row of stats.routes) add(`route ${row.target}`, `actor ${row.name}`, row);
  for (const row of stats.calls) add(`actor ${row.name}`, `actor ${row.target}`, row);
  for (const row of stats.servers ?? []) add(`actor ${row.name}`, `server ${row.target}`, row);
  for (const row of stats.jobs ?? []) {
    // One arrow cannot show both the calls and the jobs between two actors.
    if (!arrows.get(`actor ${row.name} actor ${row.target}`)?.row)
      add(`actor ${row.name}`, `actor ${row.target}`, row, "jobs");
  }
  for (const row of stats.published ?? []) add(`actor ${row.name}`, `provider ${row.target}`, row, "messages");
  for (const row of stats.consumed ?? []) add(`provider ${row.target}`, `actor ${row.name}`, row, "messages");
  return [...arrows.values()];
}

/** @param {Api["App"]} app @param {Api["Link"][]} links @param {Api["Subscription"][]} subscriptions @param {Api["Stats"]} stats @param {State} state */
export function map(app, links, subscriptions, stats, state) {
  const all = arrowsOf(app, links, subscriptions, stats).filter(({ from, to }) => matches(from, to));
  if (!all.length) return html`<p class="muted">No routes or links.</p>`;
  const weight = (/** @type {Arrow} */ { row }) => (row?.errors ? 2 : row ? 1 : 0);
  const shown = new Set(all.toSorted((a, b) => weight(b) - weight(a)).slice(0, ARROWS_MAX));
  const graph = new Graph().setGraph({
    rankdir: innerWidth < NARROW ? "TB" : "LR",
    nodesep: 12,
    ranksep: 36,
    marginx: 4,
    marginy: 4,
  });
  // In the order of the links, so that the layout does not change with the figures.
  for (const { from, to, row, things } of all.filter((arrow) => shown.has(arrow))) {
    for (const id of [from, to]) graph.setNode(id, nodeOf(id, app, stats, state));
    graph.setEdge(from, to, {
      row,
      things,
      // Hosts count the operations of a provider for all of its actors together.
      measured: row ?? stats.providers.find(({ name }) => to === `provider ${name}`),
      condition: links.find(
        ({ actor, target, condition }) =>
          condition && from === `actor ${actor}` && "name" in target && to === `${target.kind} ${target.name}`,
      )?.condition,
      labelpos: "c",
      width: (things || !to.startsWith("provider")) && innerWidth >= NARROW ? 116 : 0,
      height: 32,
    });
  }
  layout(graph);
  const { width, height } = graph.graph();
  return html`<div class="card scroll" tabindex="0" role="group" aria-label="map">
      <svg class="map" width=${width} height=${height} viewBox="0 0 ${width} ${height}">
        <marker id="tip" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="6" markerHeight="6" orient="auto">
          <path d="M0 0L8 4L0 8z" />
        </marker>
        ${graph.edges().map((edge) => arrow(graph.edge(edge)))}${graph.nodes().map((id) => node(graph.node(id)))}
      </svg>
    </div>
    <p class="muted">
      Figures show the rate and the 95th percentile. An amber arrow takes over a second, and a dotted one is
      idle.${all.length > shown.size ? ` ${shown.size} of ${all.length} arrows, failing ones first: filter to see others.` : ""}
    </p>`;
}

/** @param {Api["StatsRow"]} row */
const figures = (row) => `${rate(row.rate)} · ${percentile(row.p95_ms)}`;

/** @param {string} id @param {Api["App"]} app @param {Api["Stats"]} stats @param {State} state */
function nodeOf(id, app, stats, { actors, problems }) {
  const [kind, name] = id.split(" ");
  const label = short(name.replace(`${app.name}/`, "")).slice(-NAME_LEN_MAX);
  const row =
    kind === "server"
      ? stats.servers?.find((row) => row.target === name)
      : (kind === "actor" ? stats.actors : stats.providers).find((row) => row.name === name);
  const isUnavailable = isDown(problems, name);
  // The red box is the end of the chain of failures, so a caller is not red if its callees explain its errors.
  const ofCallees = [...stats.calls, ...(stats.servers ?? [])].filter(
    (call) => call.name === name && call.target !== name && fails(call),
  );
  const isFailing =
    isUnavailable || (fails(row) && 2 * ofCallees.reduce((sum, call) => sum + call.errors, 0) < Number(row?.errors));
  const hosts = actors.find((actor) => actor.name === name)?.placed_on;
  const place = hosts ? (hosts.length > 2 ? `on ${hosts.length} hosts` : `on ${hosts.join(", ")}`) : "on all hosts";
  const normal = kind === "actor" ? place : kind === "provider" && row ? figures(row) : kind;
  const down = kind === "actor" ? "runs nowhere" : "unavailable";
  const detail = isUnavailable ? down : row && isFailing ? `${percent(row)} errors` : normal;
  const width = Math.max(
    kind === "provider" ? 136 : 104,
    Math.max(label.length, 0.8 * normal.length) * CHARACTER_WIDTH + 24,
  );
  return { kind, name, label, detail, isFailing, width, height: NODE_HEIGHT };
}

/** @param {ReturnType<typeof nodeOf> & { x: number, y: number }} node */
function node({ kind, name, label, detail, isFailing, width, height, x, y }) {
  const box = svg`<g class="node ${kind} ${isFailing ? "failing" : ""}" transform="translate(${x} ${y})">
    <rect x=${-width / 2} y=${-height / 2} width=${width} height=${height} rx=${kind === "provider" ? 22 : 6} />
    <text class="name" y="-3">${label}</text><text y="13">${detail}</text></g>`;
  return kind === "route" || kind === "server" || isBuiltIn(name)
    ? box
    : svg`<a href=${address({ view: kind, name })}>${box}</a>`;
}

/** @param {{ row?: Api["StatsRow"], measured?: Api["StatsRow"], things?: string, condition?: string, points: { x: number, y: number }[], x: number, y: number }} edge */
function arrow({ row, measured, things, condition, points, x, y }) {
  // Draw the line horizontally where it passes below its label.
  const corners = points.flatMap((at) =>
    innerWidth >= NARROW && at.x === x && at.y === y
      ? [-50, 50].map((by) => ({ x: x + by * Math.sign(x - points[0].x), y }))
      : at,
  );
  const label =
    row &&
    svg`<text x=${x} y=${y - 6}>${things ? `${rate(row.rate)} ${things}` : figures(row)}</text>
    <text x=${x} y=${y + 15}>${row.errors ? `${percent(row)} errors` : ""}</text>`;
  const pace = !measured?.calls ? "idle" : Number(measured.p95_ms) > SLOW_MS ? "slow" : "";
  return svg`<g class="arrow ${fails(row) || condition ? "failing" : pace}"><title>${condition}</title>
    <polyline points=${corners.map((at) => `${at.x},${at.y}`).join(" ")} marker-end="url(#tip)" />${label}</g>`;
}
