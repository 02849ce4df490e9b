// Serves a `require` whose argument the bundler cannot see, from the table of tools/computed.js.
import { hooks } from "./hooks.ts";

const ENDINGS = ["", ".js", ".cjs", ".mjs", ".ts", ".json", "/index.js", "/index.ts"];

function pathOf(folder: string, name: string): string {
  if (!/^(\.\.?(\/|$)|\/|file:)/.test(name)) return name;
  const url = name.startsWith("file:") ? name : encodeURI(name);
  return decodeURIComponent(new URL(url, `file://${encodeURI(folder.replace(/\/?$/, "/"))}`).pathname).replace(
    /\/+/g,
    "/",
  );
}

/** `loaders` has the names of packages, and the absolute paths of the project's own modules. */
export function provide(main: string, loaders: Record<string, () => unknown>): void {
  hooks.modulePaths = Object.keys(loaders).filter((name) => name[0] === "/");

  hooks.requireFrom = (folder) => {
    function resolve(name: string): string {
      const path = pathOf(folder, name);
      const candidates = [...ENDINGS.map((ending) => path + ending), path.replace(/js$/, "ts")];
      const found = candidates.find((candidate) => Object.hasOwn(loaders, candidate));
      if (found) return found;

      const message = `Cannot find module '${name}'. The build could not foresee this computed name: import that module in your code`;
      throw Object.assign(new Error(message), { code: "MODULE_NOT_FOUND" });
    }

    const members = { resolve, cache: {}, extensions: {}, main: { filename: main, paths: [] } };
    return Object.assign((name: string) => loaders[resolve(name)](), members);
  };
}
