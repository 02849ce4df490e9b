// Resolves the imports of packages for which esbuild's own rules do not fit.
import { existsSync } from "node:fs";
import { createRequire, isBuiltin } from "node:module";
import { SDK, withParents } from "./project.js";

const PACKAGE = /^[@\w][^:]*$/;

/**
 * Yarn's Plug'n'Play does not know the SDK's own packages. esbuild finds its index from the working folder, so a second
 * instance of esbuild resolves those packages from the root.
 * @param {import("esbuild").PluginBuild} outer
 */
async function bypassYarn(outer) {
  let inner = outer;
  const plugins = [{ name: "resolver", setup: (/** @type {typeof outer} */ build) => void (inner = build) }];
  const context = await outer.esbuild.context({
    absWorkingDir: "/",
    bundle: true,
    conditions: outer.initialOptions.conditions,
    plugins,
  });
  outer.onDispose(() => context.dispose());
  outer.onResolve({ filter: PACKAGE }, ({ path, kind, resolveDir }) =>
    `${resolveDir}/`.startsWith(SDK) ? inner.resolve(path, { kind, resolveDir }) : null,
  );
}

/**
 * The SDK's packages implement the modules of Node.js, so they need their builds for browsers also in a server.
 * @type {Record<string, string>}
 */
const OF_SDK = { inherits: "inherits/inherits_browser.js", "readable-stream": "readable-stream/lib/ours/browser.js" };

/** @type {import("esbuild").Plugin} */
export const packages = {
  name: "packages",
  async setup(esbuild) {
    esbuild.onResolve({ filter: new RegExp(`^(${Object.keys(OF_SDK).join("|")})$`) }, ({ path, importer }) =>
      importer.startsWith(SDK) ? { path: createRequire(importer).resolve(OF_SDK[path]) } : null,
    );
    if (withParents(process.cwd()).some((folder) => existsSync(`${folder}/.pnp.cjs`))) await bypassYarn(esbuild);
    esbuild.onResolve({ filter: PACKAGE }, async ({ path, kind, resolveDir, importer, pluginData }) => {
      if (
        pluginData ||
        !["require-call", "dynamic-import"].includes(kind) ||
        isBuiltin(path) ||
        importer.startsWith(SDK) ||
        !importer.includes("/node_modules/")
      )
        return null;
      // Knex declares that browsers have no pg, which matters unless the actor is a server for Node.js.
      const isHidden = path === "pg" && importer.includes("/node_modules/knex/");
      const found = await esbuild.resolve(path, {
        kind,
        resolveDir: isHidden ? process.cwd() : resolveDir,
        pluginData: true,
      });
      // As on Node.js, a missing optional driver fails only the code that requires it.
      return found.errors.length > 0 ? { path, namespace: "not-installed" } : isHidden ? found : null;
    });
    esbuild.onLoad({ filter: /^/, namespace: "not-installed" }, ({ path }) => ({
      contents: `module.exports = (() => { throw Object.assign(new Error(${JSON.stringify(`Cannot find module '${path}'`)}), { code: "MODULE_NOT_FOUND" }); })();`,
    }));
  },
};
