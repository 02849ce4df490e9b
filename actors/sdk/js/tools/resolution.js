// Resolves the imports of packages for which esbuild's own rules do not fit.
import { existsSync } from "node:fs";
import { isBuiltin } from "node:module";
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

/** @type {import("esbuild").Plugin} */
export const packages = {
  name: "packages",
  async setup(esbuild) {
    if (withParents(process.cwd()).some((folder) => existsSync(`${folder}/.pnp.cjs`))) await bypassYarn(esbuild);
    esbuild.onResolve({ filter: PACKAGE }, async ({ path, kind, resolveDir, importer, pluginData }) => {
      if (
        pluginData ||
        kind !== "require-call" ||
        isBuiltin(path) ||
        importer.startsWith(SDK) ||
        !importer.includes("/node_modules/")
      )
        return null;
      // Knex declares that browsers have no pg.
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
