// Rewrites the top level of a bundle into a function, and chooses where that function pauses.
//
// Top-level code that reads a setting of the manifest cannot run during the build. The function therefore pauses before that
// statement, and a host continues from there (runtime/start-up.ts). A traced run finds the statement (runtime/top-level.ts). The function also
// lets esbuild convert a top-level `await` for `AsyncLocalStorage`. No edit moves code to another line.
import { parse } from "acorn";
import { transformSync } from "esbuild";
import { run } from "./initialize.js";
import { BuildError } from "./project.js";

/** @typedef {import("./bundle.js").Script} Script */
/** @typedef {import("acorn").Statement | import("acorn").ModuleDeclaration} Statement */
/** @typedef {{ memory: ArrayBuffer, hasPaused: boolean, missedVariables?: object }} Initialized */

/** The statement that separates the SDK's own start-up from the app. */
export const BEGIN = "$weft.begin();";

const WITHOUT_AWAIT = { "async-await": false, "async-generator": false, "for-await": false };

/**
 * Returns the top-level statements without their inner nodes, which would slow down each collection of garbage.
 * @type {(code: string) => Statement[]}
 */
const statementsOf = (code) =>
  parse(code, { ecmaVersion: "latest", sourceType: "module" }).body.map((statement) => {
    const { type, start, end } = statement;
    return type === "ExportNamedDeclaration" ? statement : /** @type {Statement} */ ({ type, start, end });
  });

/**
 * Corrects esbuild's helper for async generators. After `return()`, it would end a `finally` block at its first `await`.
 * @type {(code: string) => string}
 */
function withAwaitInFinally(code) {
  const corrected = code.replace('isAwait ? resume(k === "return" ?', 'isAwait ? resume(k === "return" && v[1] ?');
  if (corrected === code && code.includes("var __asyncGenerator ="))
    throw new BuildError("this version of esbuild converts async generators in an unknown way: delete .weft-sdk");
  return corrected;
}

/**
 * `after` returns the code to add behind a statement. It is called from `BEGIN` on.
 * @type {(script: Script, after: (index: number, text: string) => string, convertsAwait: boolean) => Script}
 */
function wrapped(script, after, convertsAwait) {
  const { code } = script;
  const [parts, outside] = [["async function $weftMain() {"], [""]];
  let [at, hasBegun] = [0, false];
  script.statements ??= statementsOf(code);
  for (const [index, statement] of script.statements.entries()) {
    const text = code.slice(statement.start, statement.end);
    parts.push(code.slice(at, statement.start));
    at = statement.end;
    hasBegun ||= text === BEGIN;
    if (statement.type === "ImportDeclaration") {
      outside.push(text);
      parts.push(text.replace(/.+/g, ""));
    } else if (statement.type === "ExportNamedDeclaration") {
      for (const [number, { local, exported }] of statement.specifiers.entries()) {
        const name = `$weftExport${index}_${number}`;
        outside.push(`var ${name}; export { ${name} as ${code.slice(exported.start, exported.end)} };`);
        parts.push(`${name} = ${code.slice(local.start, local.end)};`);
      }
    } else parts.push(text, hasBegun ? after(index, text) : "");
  }
  const main = `${parts.join("")}\n}`;
  // A trace would count the reactions of the race as pending jobs.
  const rest = `${outside.join("\n")}\n$weft.main = $weftMain();\nawait ($weft.trace ? $weft.main : Promise.race([$weft.main, $weft.paused]));\n`;
  if (!convertsAwait) return { ...script, code: main + rest };
  // Code gets the prototypes of async functions from empty ones, so those must stay as they are.
  const withNatives = main.replace(
    /(?<=\()(async function\*? ?\(\)|async \(\) =>) \{\n *\}/g,
    '(0, eval)("($1 {})"\n)',
  );
  const converted = transformSync(withNatives, { supported: WITHOUT_AWAIT, sourcemap: true, sourcesContent: false });
  return { ...script, code: withAwaitInFinally(converted.code) + rest, map: script.map.after(converted.map) };
}

/** @type {(code: string) => string} */
const tracedLoaders = (code) =>
  Array.from(
    code.matchAll(/^var ([\w$]+) = __commonJS\(\{\s*"[^"]*node_modules\//gm),
    ([, name]) => `${name} = $weft.trace.loader("${name}", ${name});`,
  ).join("");

/** @type {(script: Script) => Script} */
function traced(script) {
  const start = `$weft.startTrace(${script.isServer});${tracedLoaders(script.code.split(BEGIN)[0])}`;
  return wrapped(
    script,
    (index, text) => `${text === BEGIN ? start : tracedLoaders(text)}$weft.trace.reached(${index});`,
    true,
  );
}

/**
 * Whether the code mentions one of the manifest's variables. A server usually reads it at the top level.
 * @type {(script: Script) => boolean}
 */
const namesVariable = ({ code, settings }) =>
  JSON.parse(settings ?? "{}").variables?.some((/** @type {string} */ name) => code.includes(`process.env.${name}`));

/** @type {(last: import("./initialize.js").Run, hasPaused: boolean) => Initialized} */
const resultOf = (last, hasPaused) => ({ memory: last.finish(), hasPaused, missedVariables: last.missedVariables });

/**
 * Runs the top-level code as far as the build can, and returns the engine's memory.
 * @type {(engine: import("./engine.js").Engine, script: Script, startsOnce: boolean) => Initialized}
 */
export function initialize(engine, script, startsOnce) {
  // A trace that finds a read also shows everything that a plain run would show, which saves that run.
  const early = script.isServer && namesVariable(script) ? run(engine, traced(script)) : undefined;
  const trace = early?.read && !early.hasFailedOnRandom ? early : undefined;
  if (early?.hasFailedOnRandom && !script.pausesAtRandom)
    return initialize(engine, { ...script, pausesAtRandom: true }, startsOnce);

  const whole = trace ?? run(engine, script.tracksContext ? wrapped(script, () => "", true) : script);
  if (whole.hasFailedOnRandom && !script.pausesAtRandom)
    return initialize(engine, { ...script, pausesAtRandom: true }, startsOnce);
  if (!whole.read || (whole.hasFailedOnRandom && !startsOnce)) return resultOf(whole, false);

  const { read, ahead } = trace ?? run(engine, traced(script));
  // A package whose statement follows the pause has no loader yet.
  const pause = `${[...(read?.loaders ?? []), ...ahead].map((name) => `${name}?.();`).join("")}await $weft.pause(${whole.memoryLen});`;
  /** @type {(index: number, text: string) => string} */
  const after = (index, text) =>
    (text === BEGIN ? `$weft.expectStartUp(${startsOnce});` : "") + (index === read?.statement ? pause : "");
  const paused = run(engine, wrapped(script, after, script.tracksContext));
  const { place, what } = paused.read ?? whole.read;
  if (paused.read)
    throw new BuildError(`${place}: top-level code reads ${what} unpredictably: move that code into a handler`);
  const next = script.statements?.[(read?.statement ?? 0) + 1]?.start ?? 0;
  const start = script.map.placeAt(script.code, next + script.code.slice(next).search(/[^(]/));
  const from =
    start && !/^\(entry|\.weft-sdk/.test(start) ? `the code from ${start} on` : "the app's own top-level code";
  console.error(`note: ${place}: top-level code reads ${what}, so ${from} runs when the actor starts on a host`);
  for (const line of whole.uncalled) if (!paused.uncalled.includes(line)) console.error(line);
  return resultOf(paused, true);
}
