// Fails the build if a request would change the project's top-level state, because the next request would not see that change.
// An interval or a timer that is due after its invocation is such state too.
//
// tests/state.js has the cases. python/weft_build/state.py applies the same rules.
import { isBackgroundLoop, isLateTimer } from "./late-timers.js";
import { BuildError, read } from "./project.js";
import { Program, above, isClass, isFunction, keyOf } from "./syntax.js";

/** @typedef {import("./syntax.js").Node} Node */

const MARK = "weft: disposable";
const LISTED_MAX = 20;

const OF_ARRAYS = "copyWithin fill pop push shift splice unshift".split(" ");
const OF_COLLECTIONS = "add clear delete getOrInsert getOrInsertComputed set".split(" ");
/** These functions run their callback as a part of the calling code. */
const CALLS_BACK =
  `__commonJS __esm Promise catch close every filter finally find flatMap forEach from listen map reduce register
  replace some then`.split(/\s+/);
/** The listeners for these events describe a process or a connection, and not a request. */
const OF_LIFE_CYCLE =
  /^(SIG[A-Z]+|close|(dis|re)?connect(ed|ing)?|end|error|exit|listening|open|ready|un[a-z]+[A-Z]\w+)$/;
/** Packages call the methods with these names while they are set up. */
const SET_UP = ["init", "onApplicationBootstrap", "onModuleInit"];
const ROUTES = "all delete get patch post put".split(" ");

/**
 * The function whose call runs `node`. The body of a class stands for its constructor and for the initializers of its fields.
 * @type {(node: Node) => Node}
 */
function runnerOf(node) {
  const found = above(node, (outer) => isFunction(outer) || (outer.type === "PropertyDefinition" && !outer.static));
  if (found?.type === "PropertyDefinition") return found.parent;
  return found?.parent.kind === "constructor" ? found.parent.parent : found;
}

/** Decides which functions run only as a part of the top-level code. */
class TopLevel {
  /** @type {Map<Node, Node[]>} The calls of each function. */
  #calls = new Map();
  /** @type {Map<Node, boolean>} */
  #known = new Map();

  /** @param {Program} program */
  constructor(program) {
    for (const call of program.nodes.filter((node) => node.callee)) {
      const called = program.valueOf(call.callee);
      if (called) this.#calls.getOrInsert(isClass(called) ? called.body : called, []).push(call);
      this.#noteArguments(program, call);
    }
  }

  /** @type {(program: Program, call: Node) => void} */
  #noteArguments(program, call) {
    const [name, [first]] = [call.callee.name ?? keyOf(call.callee) ?? "", call.arguments];
    const given = name.startsWith("__") ? [first?.properties?.[0]?.value] : call.arguments;
    const callbacks = given.map((/** @type {Node} */ node) => program.valueOf(node)).filter(isFunction);

    const isListener = ["on", "once"].includes(name) && OF_LIFE_CYCLE.test(first?.value);
    for (const callback of callbacks) {
      if (CALLS_BACK.includes(name) || isListener) this.#calls.getOrInsert(callback, []).push(call);
      else if (!this.#known.has(callback)) this.#known.set(callback, false);
    }

    // Frameworks call the function that defines routes, and create the classes that have their decorators.
    if (ROUTES.includes(name) && /^\//.test(first?.value) && callbacks.length > 0)
      this.#known.set(runnerOf(call), true);
    const isProvider = (/** @type {Node} */ { callee }) => /^(Controller|Injectable)\d*$/.test(callee?.name);
    if (name === "__decorateClass" && first.elements.some(isProvider))
      this.#known.set(program.valueOf(call.arguments[1])?.body, true);
  }

  /** @type {(node: Node) => Node[]} The known calls of the function that runs `node`. */
  callsOf(node) {
    return this.#calls.get(runnerOf(node)) ?? [];
  }

  /** @type {(node: Node) => boolean} */
  contains(node) {
    const runner = node.type === "ClassBody" ? node : runnerOf(node);
    if (!runner) return true;

    if (!this.#known.has(runner)) {
      // A recursive call decides nothing.
      this.#known.set(runner, true);
      this.#known.set(
        runner,
        this.#calls.get(runner)?.every((call) => this.contains(call)) ?? SET_UP.includes(keyOf(runner.parent) ?? ""),
      );
    }
    return Boolean(this.#known.get(runner));
  }
}

/**
 * Returns the variable that `node` assigns, or else the object that it changes.
 * @type {(program: Program, node: Node) => { target: Node, object?: Node } | undefined}
 */
function changeBy(program, node) {
  const isAssignment = /^(Assignment|Update)Expression$/.test(node.type) || node.operator === "delete";
  const target = isAssignment && (node.left ?? node.argument);
  if (target) return { target, object: program.valueOf(target.object) };
  if (node.type !== "CallExpression" || !node.callee.object) return undefined;

  const [owner, method] = [node.callee.object, keyOf(node.callee) ?? ""];
  if (owner.name === "Object" && method === "assign")
    return { target: { object: node.arguments[0] }, object: program.valueOf(node.arguments[0]) };

  const object = program.valueOf(owner);
  // An element can be any object, such as the client of a store.
  const isCollection = object?.type === "NewExpression" && OF_COLLECTIONS.includes(method);
  const isArray = /^(ArrayExpression|NewExpression|Element)$/.test(object?.type) && OF_ARRAYS.includes(method);
  return isCollection || isArray ? { target: node.callee, object } : undefined;
}

/**
 * Whether `assignment` gives its target a first value that any request could compute, or takes that value away again.
 * The test for that value may also come before the `calls` of the function.
 * @type {(assignment: Node, calls: Node[], textOf: (node: Node) => string) => boolean}
 */
function isLazy(assignment, calls, textOf) {
  const { left, operator, right } = assignment;
  if (!left || left.computed || !["=", "??=", "||="].includes(operator)) return false;
  if (["null", "void 0"].includes(textOf(right))) return true;

  const target = textOf(left);
  const hasDefault = right.type === "LogicalExpression" && textOf(right.left) === target;
  const value = hasDefault ? right.right : right;
  const isComputed = /^(Array|Await|Call|Conditional|New|Object)Expression$/.test(value.type) || value.value === true;
  // A local variable that a call has filled is often stored in a second step.
  if (!isComputed && value.type !== "Identifier") return false;
  if (operator !== "=" || hasDefault) return true;

  /** @type {(test: Node) => boolean} */
  const asksForTarget = (test) => {
    const parts = [test.argument, test.left, test.right].filter(Boolean);
    const isComparison = test.type === "BinaryExpression";
    if (isComparison && !parts.some((part) => /^(null|void 0|"undefined")$/.test(textOf(part)))) return false;
    return textOf(test) === target || parts.some(asksForTarget);
  };
  /** @type {(guarded: Node) => boolean} */
  function isGuarded(guarded) {
    /** @type {(node: Node) => boolean} */
    const isGuard = (node) => node.type === "IfStatement" && node.start < guarded.start && asksForTarget(node.test);
    return Boolean(above(guarded, (node) => isGuard(node) || (Array.isArray(node.body) && node.body.some(isGuard))));
  }
  return isGuarded(assignment) || (calls.length > 0 && calls.every(isGuarded));
}

/**
 * Whether the line `place` of a source, the `count - 1` lines after it, or a comment directly above it, has the mark.
 * @type {(place: string, count?: number) => boolean}
 */
function isMarked(place, count = 1) {
  const [, file, number] = /(.*):(\d+)$/.exec(place) ?? [];
  const [before = "", ...lines] = ["", ...read(file).split(/\r\n?|\n/)].slice(Number(number) - 1);
  return lines.slice(0, count).join("").includes(MARK) || (before.includes(MARK) && /^\s*(\/\/|\/?\*)/.test(before));
}

/**
 * Describes each variable or object of the top-level code that a request may change, and names the place of each late timer and interval.
 * @type {(bundle: import("./gaps.js").Bundle) => { changes: string[], timers: string[], loops: string[] }}
 */
export function lostState(bundle) {
  const program = new Program(bundle);
  const topLevel = new TopLevel(program);
  const textOf = (/** @type {Node} */ { start, end }) => bundle.code.slice(start, end);
  const placeOf = (/** @type {Node} */ { start }) => bundle.map.placeAt(bundle.code, start) ?? "";

  /** @type {(object: Node, change: Node) => boolean} */
  function isLasting(object, change) {
    if (object === program.root || topLevel.contains(object)) return true;
    const variable = object.parent.left?.name && program.variableOf(object.parent.left);
    return Boolean(variable) && topLevel.contains(variable.id) && runnerOf(object) !== runnerOf(change);
  }

  /** @type {Map<Node, [string, string]>} */
  const found = new Map();
  for (const node of program.nodes) {
    const change = changeBy(program, node);
    if (!change || topLevel.contains(node) || isLazy(node, topLevel.callsOf(node), textOf)) continue;

    let name = change.target;
    while (name.object && !(name.object.type === "ThisExpression" && name.start)) name = name.object;
    const variable = name.type === "Identifier" ? program.variableOf(name)?.id : undefined;
    const isAssigned = name === change.target && variable;
    const state = isAssigned ? variable : (change.object?.of ?? change.object);
    if (!state || found.has(state) || !(isAssigned ? topLevel.contains(state) : isLasting(state, node))) continue;

    // A field has no line of its own, unless its class declares it.
    const isOfField = state === program.root || state.type === "ClassBody";
    const place = placeOf(isOfField ? node : state);
    const declared = state.parent?.type === "VariableDeclarator" ? state.parent.id : undefined;
    const marked = [place, placeOf(node), ...(variable ? [placeOf(variable)] : [])];
    if (place && !place.includes("node_modules/") && !marked.filter(Boolean).some((one) => isMarked(one)))
      found.set(state, [place, `${place}: \`${textOf(declared ?? name)}\` is changed at ${placeOf(node)}`]);
  }

  const timers = program.nodes.filter(
    (node) => isLateTimer(program, node) && !(runnerOf(node) && topLevel.contains(node)),
  );
  const loops = program.nodes.filter((node) => {
    if (!isBackgroundLoop(program, node, (part) => topLevel.contains(part))) return false;
    const [first, last] = [node, node.arguments?.at(-1) ?? node].map(placeOf);
    const count = Number(last.split(":").at(-1)) - Number(first.split(":").at(-1)) + 1;
    return Boolean(first) && !first.includes("node_modules/") && !isMarked(first, Math.max(count || 1, 1));
  });
  return {
    // A variable and its container are in one line.
    changes: [...new Map(found.values()).values()],
    timers: timers.map(placeOf),
    loops: loops.map(placeOf),
  };
}

/** @type {(target: import("./options.js").Target, bundle: import("./gaps.js").Bundle) => void} */
export function checkState({ actor }, bundle) {
  const { changes: found, timers, loops } = lostState(bundle);
  if (timers.length > 0)
    throw new BuildError(
      `${timers[0]}: this timer would never fire, because an invocation waits only for the timers that are due within a minute: use a job with a delay, or a key with a TTL`,
    );
  if (loops.length > 0)
    throw new BuildError(
      `${loops.slice(0, LISTED_MAX).join(", ")}: this interval or loop would not run between requests: use the manifest's \`schedules\`, or remove it. If it belongs to a request, clear it when that request ends, or add the comment \`// ${MARK}\` to its line.`,
    );
  if (found.length === 0) return;

  const listed = [...found.slice(0, LISTED_MAX), ...(found.length > LISTED_MAX ? ["and others"] : [])];
  throw new BuildError(
    `${actor} keeps state in memory, but each request begins with the values that the top-level code has left:` +
      listed.map((line) => `\n  - ${line}`).join("") +
      `\nKeep such state in a key-value store or in a database. If a value may be lost, as a cache may, add the comment \`// ${MARK}\` to its line.`,
  );
}
