// Finds the timers and intervals that are meant to outlast their invocation.
import { above, isFunction, keyOf } from "./syntax.js";

/** @typedef {import("./syntax.js").Node} Node */
/** @typedef {import("./syntax.js").Program} Program */

/** An invocation waits for the timers that are due within this time. */
const WAIT_MS_MAX = 60_000;
/** Constants can refer to constants, up to this depth. */
const DEPTH_MAX = 12;

/** @type {Record<string, (left: number, right: number) => number>} */
const OPERATORS = { "*": (a, b) => a * b, "/": (a, b) => a / b, "+": (a, b) => a + b, "-": (a, b) => a - b };

/**
 * The value of a constant expression, or else `NaN`.
 * @type {(program: Program, node: Node, depth?: number) => number}
 */
function numberOf(program, node, depth = 0) {
  const inner = (/** @type {Node} */ part) => numberOf(program, part, depth + 1);
  if (!node || depth > DEPTH_MAX) return NaN;
  if (node.type === "BinaryExpression") return OPERATORS[node.operator]?.(inner(node.left), inner(node.right)) ?? NaN;

  if (node.type === "Identifier") {
    const variable = program.variableOf(node);
    return variable?.sources.length === 1 ? inner(variable.id.parent.init) : NaN;
  }
  if (node.type === "MemberExpression") {
    const { properties = [] } = program.valueOf(node.object) ?? {};
    return inner(properties.find((/** @type {Node} */ one) => keyOf(one) === keyOf(node))?.value);
  }
  return typeof node.value === "number" ? node.value : NaN;
}

/** @type {(program: Program, node: Node, name: string) => boolean} */
function callsGlobal(program, node, name) {
  if (node.type !== "CallExpression" || (node.callee.name ?? keyOf(node.callee)) !== name) return false;
  const { object } = node.callee;
  return !object || object.name === "timers" || program.valueOf(object) === program.root;
}

/** @type {(node: Node) => boolean} */
const isDiscarded = ({ parent }) => parent.type === "ExpressionStatement" || parent.operator === "void";

/**
 * Whether `node` sets a late timer and discards its handle. A timer that settles a promise is awaited instead.
 * @type {(program: Program, node: Node) => boolean}
 */
export function isLateTimer(program, node) {
  if (!callsGlobal(program, node, "setTimeout")) return false;

  const isAwaited = above(node, isFunction)?.parent.callee?.name === "Promise";
  return isDiscarded(node) && !isAwaited && numberOf(program, node.arguments[1]) > WAIT_MS_MAX;
}

/** @type {(node: Node) => boolean} Whether Fastify or Hono runs `node` when the server starts. */
function isInStartUpHook(node) {
  const hook = above(node, isFunction);
  const { callee, arguments: [first] = [] } = hook?.parent ?? {};
  const name = callee?.name ?? (callee && keyOf(callee));
  if (name === "addHook") return /^on(Listen|Ready)$/.test(first?.value);
  return name === "serve" ? first !== hook : ["fp", "fastifyPlugin"].includes(name);
}

/** @type {(program: Program, node: Node) => boolean} Whether `node` is a loop that waits in each round, and has no exit. */
function waitsForever(program, node) {
  if (!/^(While|For)Statement$/.test(node.type) || (node.test && !node.test.value)) return false;

  const parts = program.nodes.filter(({ start, end }) => start >= node.start && end <= node.end);
  const has = (/** @type {RegExp} */ type) => parts.some((part) => type.test(part.type));
  return has(/^Await/) && !has(/^(Break|Return|Throw|Yield)/);
}

/**
 * Whether `node` repeats work that belongs to no request. That is an endless loop of the top-level code, or an interval that such code
 * starts or keeps, or that nothing can clear.
 * @type {(program: Program, node: Node, isTopLevel: (node: Node) => boolean) => boolean}
 */
export function isBackgroundLoop(program, node, isTopLevel) {
  if (!callsGlobal(program, node, "setInterval")) return waitsForever(program, node) && isTopLevel(node);

  const handle = node.parent.object === node && keyOf(node.parent) === "unref" ? node.parent.parent : node;
  const target = handle.parent.type === "AssignmentExpression" ? handle.parent.left : undefined;
  const keeper = target?.object ? program.valueOf(target.object) : target?.name && program.variableOf(target)?.id;
  const canClear = program.nodes.some((other) => /^clear(Interval|Timeout)$/.test(other.name));
  return (
    isTopLevel(node) ||
    isInStartUpHook(node) ||
    isDiscarded(handle) ||
    !canClear ||
    (Boolean(keeper) && isTopLevel(keeper))
  );
}
