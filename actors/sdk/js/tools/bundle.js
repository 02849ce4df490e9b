// Bundles an actor with the SDK's runtime, and with the polyfills that its code needs.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { build } from "esbuild";
import { withFastRows } from "./drizzle.js";
import { polyfillsFor, reportGaps } from "./gaps.js";
import { nodeModules } from "./node-modules.js";
import { BuildError, SDK } from "./project.js";
import { SourceMap } from "./source-map.js";
import { withVersion } from "./world.js";

/**
 * @typedef {object} Script
 * @property {string} code
 * @property {string} lines The source map for the runtime.
 * @property {string[]} imports The WIT interfaces that the code imports.
 * @property {string[]} exports
 * @property {(text: string) => string} withSourceLines Replaces the positions in the bundle that a text names.
 */

/** @type {(actor: string) => import("esbuild").Plugin} */
const weft = (actor) => ({
  name: "weft",
  setup(esbuild) {
    // The host resolves imports such as wasi:keyvalue/store.
    esbuild.onResolve({ filter: /^[a-z][\w-]*:[\w-]+\// }, ({ path }) =>
      path.startsWith("node:") ? null : { path: withVersion(path, actor), external: true },
    );
    esbuild.onLoad({ filter: /node_modules\/drizzle-orm\/utils\.js$/ }, ({ path }) => ({
      contents: withFastRows(readFileSync(path, "utf8")),
    }));
    // Hono's `env(c)` returns nothing on a platform that it does not know.
    esbuild.onLoad({ filter: /node_modules\/hono\/dist\/(cjs\/)?helper\/adapter\/index\.js$/ }, ({ path }) => ({
      contents: readFileSync(path, "utf8").replace("other: () => ({})", "other: () => c.env"),
    }));
  },
});

/** @type {import("esbuild").Plugin} */
const portable = {
  name: "portable",
  setup(esbuild) {
    esbuild.onLoad({ filter: /src\/sql\/rows\.ts$/ }, ({ path }) =>
      path.startsWith(SDK) ? { contents: 'export * from "./portable-rows.ts";' } : null,
    );
  },
};

/**
 * @param {string} actor
 * @param {string} entry The code of the first module.
 * @param {import("esbuild").BuildOptions} options
 */
async function run(actor, entry, options) {
  try {
    const { outputFiles, metafile } = await build({
      stdin: { contents: entry, resolveDir: process.cwd(), sourcefile: "(entry)" },
      outfile: `build/${actor}.js`,
      bundle: true,
      format: "esm",
      define: { "process.env.NODE_ENV": '"production"', global: "globalThis" },
      sourcemap: "external",
      sourcesContent: false,
      ...options,
      metafile: true,
      write: false,
    });
    const [map, code] = outputFiles.map(({ text }) => text);
    return { code, map: new SourceMap(map), metafile, output: metafile.outputs[`build/${actor}.js`] };
  } catch (error) {
    // esbuild has printed its errors.
    throw error instanceof Error && "errors" in error ? new BuildError(`failed to bundle ${actor}`) : error;
  }
}

/** @type {(actor: string, custom: string[], isPortable: boolean) => Promise<Script>} */
export async function bundle(actor, custom, isPortable) {
  const plugins = [nodeModules, weft(actor), ...(isPortable ? [portable] : [])];
  const conditions = ["worker", "module", ...custom];
  const app = ["ts", "tsx", "js", "jsx", "mjs"].map((extension) => `./${actor}/app.${extension}`).find(existsSync);
  if (!app) throw new BuildError(`${actor}/app.js or ${actor}/app.ts is missing`);
  /** @type {(file: string) => string} */
  const quoted = (file) => JSON.stringify(file);
  // The first pass shows which features remain after unused code is removed.
  const plain = await run(actor, `export * from ${quoted(app)}; import * as all from ${quoted(app)}; app(all);`, {
    // The bundle's own comments are removed, but those of a license could name a feature.
    legalComments: "none",
    conditions,
    plugins,
  });
  reportGaps(actor, plain);
  const { imports, supported } = polyfillsFor(actor, plain);
  const entry = [
    ...[`${SDK}runtime/build.ts`, `${SDK}runtime/body.ts`, ...imports].map((file) => `import ${quoted(file)};`),
    `import * as app from ${quoted(app)};`,
    `import { finish } from ${quoted(`${SDK}runtime/serve.ts`)};`,
    `export * from ${quoted(app)};`,
    // The engine runs all pending promise jobs before it takes the snapshot.
    "finish(app).catch(console.error);",
  ];
  const { code, map, output } = await run(actor, entry.join("\n"), {
    conditions,
    plugins,
    supported,
    logLevel: "error",
  });
  writeFileSync(`build/${actor}.js`, code);
  return {
    code,
    lines: map.compact(),
    imports: output.imports.map(({ path }) => path),
    exports: output.exports,
    withSourceLines: (text) =>
      text.replace(
        /(?<![\w/])\/?app\.js:(\d+):(\d+)/g,
        (all, line, column) => map.placeOf(line - 1, column - 1) ?? all,
      ),
  };
}
