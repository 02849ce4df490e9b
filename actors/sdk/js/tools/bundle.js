// Bundles an actor with the SDK's runtime, and with the polyfills that its code needs.
import { writeFileSync } from "node:fs";
import { posix, relative } from "node:path";
import { build } from "esbuild";
import { UNRESOLVED, candidatesFor, tableOf } from "./computed.js";
import { polyfillsFor, reportGaps } from "./gaps.js";
import { nodeModules } from "./node-modules.js";
import { reportObstacles } from "./obstacles.js";
import { checkPatchedFiles } from "./patches.js";
import { weft } from "./plugins.js";
import { BuildError, SDK, generated } from "./project.js";
import { packages } from "./resolution.js";
import { SourceMap } from "./source-map.js";
import { checkState } from "./state.js";
import { BEGIN } from "./top-level.js";
import { compile } from "./typescript.js";
import { EXPOSE_BINDINGS, bindingsModule, workerExports } from "./worker.js";

/** @typedef {import("./options.js").Target} Target */

/**
 * @typedef {object} Script
 * @property {string} code
 * @property {SourceMap} map
 * @property {string[]} imports The WIT interfaces that the code imports.
 * @property {boolean} hasOwnHandler Whether the app exports the handler of wasi:http itself.
 * @property {boolean} tracksContext Whether the app uses `AsyncLocalStorage`.
 * @property {boolean} isServer Whether the app is a server for Node.js.
 * @property {boolean} [pausesAtRandom] Whether a host runs the code from where a package takes secure random numbers.
 * @property {string | undefined} settings
 * @property {import("./top-level.js").Statement[]} [statements] The statements of `code`, once it has been parsed.
 */

const DEFINITIONS = {
  "process.env.NODE_ENV": '"production"',
  global: "globalThis",
  // `withOwnPaths` replaces these names.
  __dirname: "$weftOwn.dirname",
  __filename: "$weftOwn.filename",
  "import.meta": "$weftOwn",
};

/** @typedef {import("esbuild").BuildOptions & { compiled?: import("./typescript.js").Compiled }} Options */

/** @type {(target: Target, entry: string[], options: Options) => Promise<import("./gaps.js").Bundle>} */
async function run(target, entry, { compiled = () => undefined, ...options }) {
  const { actor, alias, conditions, define, isServer } = target;
  try {
    const { outputFiles, metafile } = await build({
      stdin: { contents: entry.join("\n"), resolveDir: process.cwd(), sourcefile: "(entry)" },
      outfile: `build/${actor}.js`,
      bundle: true,
      format: "esm",
      platform: isServer ? "node" : "browser",
      // A package's build for Workers is meant for servers too, and needs less of Node.js.
      conditions: ["workerd", "worker", ...(isServer ? [] : ["module"]), ...conditions],
      plugins: [nodeModules(target), weft(target, compiled), packages],
      alias,
      sourcemap: "external",
      sourcesContent: false,
      ...options,
      define: { ...DEFINITIONS, ...define, ...options.define },
      // An `import()` with a computed name then becomes a `require`.
      supported: { ...options.supported, ...(isServer && { "dynamic-import": false }) },
      metafile: true,
      write: false,
    });
    const [map, code] = outputFiles.map(({ text }) => text);
    return { code, map: SourceMap.of(map), metafile, output: metafile.outputs[`build/${actor}.js`] };
  } catch (error) {
    // esbuild has printed its errors.
    throw error instanceof Error && "errors" in error
      ? new BuildError(`failed to bundle ${actor}`, { cause: error })
      : error;
  }
}

/**
 * Gives each module its own `import.meta` and `require`. The project's folder is the root, as it is for the actor's `files`.
 * @type {(code: string, map: SourceMap) => string}
 */
const withOwnPaths = (code, map) =>
  code.replace(new RegExp(`\\$weftOwn\\b|${UNRESOLVED.source}`, "g"), (name, ...rest) => {
    const filename = posix.join("/", map.placeAt(code, rest.at(-2))?.replace(/:\d+$/, "") ?? "");
    const dirname = posix.dirname(filename);
    if (name === "__require") return `$weft.requireFrom(${JSON.stringify(dirname)})`;
    return `(${JSON.stringify({ filename, dirname, url: `file://${encodeURI(filename)}` })})`;
  });

/** A module that is found by a computed name may load further modules in that way. */
const ROUNDS_MAX = 4;

/** Matches a module of a package that is initialized at its first use. esbuild can drop that step if the package has no side effects. */
const LAZY_MODULE = /= __esm\(\{\s*(async )?"(?![^"]*(\.weft-sdk|@weft\/sdk)\/)[^"]*node_modules\//;

/** @typedef {{ plain: import("./gaps.js").Bundle, computed: string[], broken: string[], ignoreAnnotations: boolean }} FirstPass */

/**
 * Bundles `entry` with the modules that it may load by a computed name, except for those that cannot be bundled.
 * The result shows which features remain after unused code is removed.
 * @type {(target: Target, entry: string[], ignoreAnnotations?: boolean) => Promise<FirstPass>}
 */
async function firstPass(target, entry, ignoreAnnotations = false) {
  // The bundle loses its own comments, but a license's comment could name a feature.
  const options = { legalComments: /** @type {const} */ ("none"), ignoreAnnotations };
  // esbuild's warnings would describe code that tsc compiles in another way.
  let plain = await run(target, entry, {
    ...options,
    logLevel: target.isServer || ignoreAnnotations ? "error" : "warning",
  });
  if (!ignoreAnnotations && LAZY_MODULE.test(plain.code)) return firstPass(target, entry, true);

  let [computed, broken] = [/** @type {string[]} */ ([]), new Set()];

  for (let round = 0; round < ROUNDS_MAX; round++) {
    const wanted = candidatesFor(target, plain).filter((name) => !broken.has(name));
    if (wanted.every((name) => computed.includes(name))) break;

    try {
      plain = await run(target, [importOf(tableOf(target, wanted)), ...entry], { ...options, logLevel: "silent" });
      computed = wanted;
    } catch (error) {
      const places = JSON.stringify(Object(error).cause?.errors?.map((/** @type {any} */ { location }) => location));
      const isBlamed = (/** @type {string} */ name) =>
        places?.includes(name[0] === "/" ? relative(".", name) : `${name}/`) || places?.includes(`${name}\\"`);
      const added = wanted.filter((name) => !computed.includes(name));
      broken = new Set([...broken, ...(added.some(isBlamed) ? added.filter(isBlamed) : added)]);
    }
  }
  return { plain, computed, broken: [...broken], ignoreAnnotations };
}

/**
 * Names no format, because a conversion would give each CommonJS script a default export.
 * @type {(file: string | undefined) => Promise<boolean>}
 */
async function hasDefaultExport(file) {
  const { metafile } = await build({
    entryPoints: file ? [file] : [],
    metafile: true,
    write: false,
    logLevel: "silent",
  });
  return Object.values(metafile.outputs).some(({ exports }) => exports.includes("default"));
}

/** @type {(file: string) => string} */
const importOf = (file) => `import ${JSON.stringify(file)};`;

/** @type {(target: Target) => Promise<Script>} */
export async function bundle(target) {
  const { actor, main, isWorker, isForeign, isServer, settings } = target;
  const bindings = isWorker ? [importOf(generated(actor, "bindings", bindingsModule(target)))] : [];
  const app = [
    main ? `import * as app from ${JSON.stringify(main)};` : "const app = {};",
    isWorker ? workerExports(target) : `export * from ${JSON.stringify(main)}; const served = undefined;`,
  ];
  const { plain, computed, broken, ignoreAnnotations } = await firstPass(target, [
    ...bindings,
    ...app,
    "use(app);",
  ]).catch((error) => {
    reportObstacles(target);
    throw error;
  });
  reportObstacles(target, plain);
  reportGaps(target, plain);
  checkPatchedFiles(Object.keys(plain.metafile.inputs));
  // A Worker's own platform has the same rules, and its code is often the output of a framework.
  if (!isWorker) checkState(target, plain);

  const { imports, tracksContext, ...options } = polyfillsFor(actor, plain);
  const hasOwnHandler = plain.output.exports.some((name) =>
    /^(incomingHandler$|wasi:http\/incoming-handler@)/.test(name),
  );
  if (isForeign) imports.push(`${SDK}polyfills/function-text.ts`);
  if (isServer) imports.push(`${SDK}polyfills/node-server.ts`);
  const entry = [
    ...[`${SDK}runtime/build.ts`, ...imports].map(importOf),
    `import { finish } from ${JSON.stringify(`${SDK}runtime/serve.ts`)};`,
    ...bindings,
    plain.code.match(UNRESOLVED) ? importOf(tableOf(target, computed, broken)) : "",
    importOf(generated(actor, "begin", (isWorker && !(await hasDefaultExport(main)) ? EXPOSE_BINDINGS : "") + BEGIN)),
    ...app,
    // The bindings check that these exports exist, and then call the SDK instead.
    "export const packedHandler = { handle() {} }, weftResume = () => {};",
    hasOwnHandler ? "" : "export const incomingHandler = { handle() {} };",
    "finish(app, served);",
  ];
  // Without `keepNames`, a class can get another name than it has on Node.js or under Wrangler.
  const final = { ...options, compiled: compile(target, computed), keepNames: isForeign, ignoreAnnotations };
  const { code, map, output } = await run(target, entry, { ...final, logLevel: "error" });
  writeFileSync(isForeign ? `build/.cache/${actor}/bundle.js` : `build/${actor}.js`, code);
  const interfaces = output.imports.map(({ path }) => path);
  return { code: withOwnPaths(code, map), map, imports: interfaces, hasOwnHandler, tracksContext, isServer, settings };
}
