// Bundles an actor with the SDK's runtime, and with the polyfills that its code needs.
import { writeFileSync } from "node:fs";
import { posix } from "node:path";
import { build } from "esbuild";
import { polyfillsFor, reportGaps } from "./gaps.js";
import { nodeModules } from "./node-modules.js";
import { weft } from "./plugins.js";
import { BuildError, SDK, generated } from "./project.js";
import { packages } from "./resolution.js";
import { SourceMap } from "./source-map.js";
import { BEGIN } from "./top-level.js";
import { EXPOSE_BINDINGS, bindingsModule, workerExports } from "./worker.js";

/** @typedef {import("./options.js").Target} Target */

/**
 * @typedef {object} Script
 * @property {string} code
 * @property {SourceMap} map
 * @property {string[]} imports The WIT interfaces that the code imports.
 * @property {boolean} hasOwnHandler Whether the app exports the handler of wasi:http itself.
 * @property {boolean} tracksContext Whether the app uses `AsyncLocalStorage`.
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

/** @type {(target: Target, entry: string[], options: import("esbuild").BuildOptions) => Promise<import("./gaps.js").Bundle>} */
async function run(target, entry, options) {
  const { actor, alias, conditions, define } = target;
  try {
    const { outputFiles, metafile } = await build({
      stdin: { contents: entry.join("\n"), resolveDir: process.cwd(), sourcefile: "(entry)" },
      outfile: `build/${actor}.js`,
      bundle: true,
      format: "esm",
      conditions: ["workerd", "worker", "module", ...conditions],
      plugins: [nodeModules(alias), weft(target), packages],
      alias,
      sourcemap: "external",
      sourcesContent: false,
      ...options,
      define: { ...DEFINITIONS, ...define, ...options.define },
      metafile: true,
      write: false,
    });
    const [map, code] = outputFiles.map(({ text }) => text);
    return { code, map: SourceMap.of(map), metafile, output: metafile.outputs[`build/${actor}.js`] };
  } catch (error) {
    // esbuild has printed its errors.
    throw error instanceof Error && "errors" in error ? new BuildError(`failed to bundle ${actor}`) : error;
  }
}

/**
 * Gives each module its own `import.meta`. The project's folder is the root, as it is for the actor's `files`.
 * @type {(code: string, map: SourceMap) => string}
 */
const withOwnPaths = (code, map) =>
  code.replace(/\$weftOwn\b/g, (_, offset) => {
    const filename = posix.join("/", map.placeAt(code, offset)?.replace(/:\d+$/, "") ?? "");
    return `(${JSON.stringify({ filename, dirname: posix.dirname(filename), url: `file://${encodeURI(filename)}` })})`;
  });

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
  const { actor, main, isWorker, isForeign, settings } = target;
  const bindings = isWorker ? [importOf(generated(actor, "bindings", bindingsModule(target)))] : [];
  const app = [
    main ? `import * as app from ${JSON.stringify(main)};` : "const app = {};",
    isWorker ? workerExports(target) : `export * from ${JSON.stringify(main)}; const served = undefined;`,
  ];
  // The first pass shows which features remain after unused code is removed. The bundle's own comments are removed, but those
  // of a license could name a feature.
  const plain = await run(target, [...bindings, ...app, "use(app);"], { legalComments: "none" });
  reportGaps(actor, plain);
  const { imports, tracksContext, ...options } = polyfillsFor(actor, plain);
  const hasOwnHandler = plain.output.exports.some((name) =>
    /^(incomingHandler$|wasi:http\/incoming-handler@)/.test(name),
  );
  if (isForeign) imports.push(`${SDK}polyfills/function-text.ts`);
  const entry = [
    ...[`${SDK}runtime/build.ts`, ...imports].map(importOf),
    `import { finish } from ${JSON.stringify(`${SDK}runtime/serve.ts`)};`,
    ...bindings,
    importOf(generated(actor, "begin", (isWorker && !(await hasDefaultExport(main)) ? EXPOSE_BINDINGS : "") + BEGIN)),
    ...app,
    // The bindings check that these exports exist, and then call the SDK instead.
    "export const packedHandler = { handle() {} }, weftResume = () => {};",
    hasOwnHandler ? "" : "export const incomingHandler = { handle() {} };",
    "finish(app, served);",
  ];
  // Without `keepNames`, a class can get another name than it has on Node.js or under Wrangler.
  const { code, map, output } = await run(target, entry, { ...options, keepNames: isForeign, logLevel: "error" });
  writeFileSync(isForeign ? `build/.cache/${actor}/bundle.js` : `build/${actor}.js`, code);
  const interfaces = output.imports.map(({ path }) => path);
  return { code: withOwnPaths(code, map), map, imports: interfaces, hasOwnHandler, tracksContext, settings };
}
