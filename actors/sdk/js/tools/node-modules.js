// Resolves the modules of Node to replacements. A module without a replacement throws when it is used.
import { createRequire, isBuiltin } from "node:module";
import { SDK } from "./project.js";

/** @type {Record<string, string>} */
const REPLACEMENTS = {
  assert: "assert/build/assert.js",
  async_hooks: "./node/async_hooks.ts",
  buffer: "./node/buffer.ts",
  crypto: "./node/crypto.ts",
  events: "events/events.js",
  path: "pathe",
  "path/posix": "pathe",
  process: "./node/process.ts",
  querystring: "./node/querystring.cjs",
  stream: "./node/stream.cjs",
  string_decoder: "string_decoder/lib/string_decoder.js",
  url: "./node/url.ts",
  util: "./node/util.cjs",
};

/** The namespace of the modules that have no replacement. */
export const MISSING = "missing";

/** @type {import("esbuild").Plugin} */
export const nodeModules = {
  name: "node-modules",
  setup(esbuild) {
    esbuild.onResolve(
      { filter: /^(node:)?[a-z_0-9]+(\/[a-z]*)?$/ },
      async ({ path, kind, resolveDir, importer, pluginData }) => {
        // `process/` is how readable-stream names the package of that name.
        const name = path.replace(/^node:|\/$/g, "");
        if (pluginData || !isBuiltin(path.replace(/\/$/, ""))) return null;
        if (!path.startsWith("node:") && !importer.startsWith(SDK) && name !== "buffer") {
          // A package may bring its own replacement, or map the module to nothing in the `browser` field.
          const own = await esbuild.resolve(path, { kind, resolveDir, importer, pluginData: true });
          if (own.errors.length === 0) return null;
        }
        if (!Object.hasOwn(REPLACEMENTS, name)) return { path: name, namespace: MISSING };
        return esbuild.resolve(REPLACEMENTS[name], { kind, resolveDir: SDK, pluginData: true });
      },
    );
    esbuild.onLoad({ filter: /^/, namespace: MISSING }, ({ path }) => ({
      contents: `
        for (const name of ${JSON.stringify(Object.keys(createRequire(import.meta.url)(`node:${path}`)))}) {
          exports[name] = function () {
            throw new Error(\`Weft has no module node:${path}, so \${name} is not available\`);
          };
        }`,
    }));
  },
};
