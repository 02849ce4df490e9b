// Compiles a project with its own TypeScript if the project needs the metadata of decorators.
//
// That metadata depends on types, which esbuild does not know. Nest and TypeORM would silently skip their checks without it.
import { spawnSync } from "node:child_process";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, dirname, join, relative, resolve } from "node:path";
import { BuildError, read, warn, withParents } from "./project.js";

/**
 * Returns the JavaScript for a source file, unless esbuild compiles that file.
 * @typedef {(path: string) => string | undefined} Compiled
 */

/** A chain of `extends` that is longer than this has a cycle. */
const DEPTH_MAX = 16;
const ERRORS_SHOWN_MAX = 10;

/**
 * Reads JSON that may have comments and trailing commas.
 * @type {(file: string) => Record<string, any>}
 */
export function readLenientJson(file) {
  const text = read(file)
    .replace(/^\ufeff/, "")
    .replace(/("(?:[^"\\]|\\.)*")|\/\/.*|\/\*[^]*?\*\//g, "$1")
    .replace(/("(?:[^"\\]|\\.)*")|,(?=\s*[\]}])/g, "$1");
  try {
    return JSON.parse(text.trim() || "{}");
  } catch (error) {
    throw new BuildError(`${relative(".", file)} is not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/** @type {(from: string, names: string[]) => string | undefined} */
function resolved(from, names) {
  for (const name of names) {
    try {
      return createRequire(from).resolve(name);
    } catch {
      // The next name may exist.
    }
  }
  return undefined;
}

/** @type {(main: string | undefined) => string | undefined} */
export const configFor = (main) =>
  main && /\.[cm]?tsx?$/.test(main)
    ? withParents(dirname(main))
        .map((folder) => join(folder, "tsconfig.json"))
        .find(existsSync)
    : undefined;

/** @type {(file: string | undefined, depth?: number) => Record<string, any>} */
export function compilerOptions(file, depth = 0) {
  if (!file || depth > DEPTH_MAX) return {};
  const { extends: bases = [], compilerOptions: own } = readLenientJson(file);

  const inherited = [bases].flat().map((base) => {
    const found = resolved(file, [`${base.replace(/\.json$/, "")}.json`, `${base}/tsconfig.json`, base]);
    if (!found) warn(relative(".", file), `the options of ${base} are missing, because that file is not installed`);
    return compilerOptions(found, depth + 1);
  });
  return Object.assign({}, ...inherited, own);
}

/** @type {(folder: string, config: string, roots: string[]) => void} */
function writeConfig(folder, config, roots) {
  const overrides = {
    ...{ outDir: resolve(folder, "out"), rootDir: "/", sourceMap: true, inlineSourceMap: false, inlineSources: false },
    ...{ noEmit: false, noEmitOnError: false, emitDeclarationOnly: false, skipLibCheck: true, incremental: false },
    ...{ composite: false, declaration: false, declarationMap: false, declarationDir: null, tsBuildInfoFile: null },
    // That option forbids any output unless the paths are rewritten.
    ...(compilerOptions(config).allowImportingTsExtensions && { rewriteRelativeImportExtensions: true }),
  };
  const include = [join(dirname(config), "**/*.d.ts")];
  const exclude = ["**/node_modules", "build", "dist"].map((name) => join(dirname(config), name));
  writeFileSync(
    `${folder}/tsconfig.json`,
    JSON.stringify({ extends: config, compilerOptions: overrides, files: roots, include, exclude }),
  );
}

/**
 * `others` are the modules that the code loads by a computed name.
 * @type {(target: import("./options.js").Target, others: string[]) => Compiled}
 */
export function compile({ actor, main }, others) {
  const config = configFor(main);
  if (!main || !config || !compilerOptions(config).emitDecoratorMetadata) return () => undefined;

  const folder = `build/.cache/${actor}`;
  /** @type {(path: string) => string} */
  const outputOf = (path) => resolve(folder, "out") + path.replace(/ts(x?)$/, "js");
  rmSync(`${folder}/out`, { recursive: true, force: true });
  writeConfig(folder, config, [main, ...others.filter((file) => /\.[cm]?tsx?$/.test(file))]);

  console.error(`compiling ${actor} with tsc, because ${relative(".", config)} sets emitDecoratorMetadata`);
  const manifest =
    resolved(config, ["typescript/package.json"]) ?? createRequire(import.meta.url).resolve("typescript/package.json");
  const args = [join(dirname(manifest), "bin/tsc"), "--project", folder, "--pretty", "false"];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8", maxBuffer: 64 << 20 });
  const errors = (stdout + stderr).split("\n").slice(0, ERRORS_SHOWN_MAX).join("\n").trim();
  if (!existsSync(outputOf(main))) throw new BuildError(`tsc failed to compile ${actor}:\n${errors}`);
  // A type that is not found becomes `Object`, for which Nest validates nothing.
  if (/error TS(2304|2305|2307|2724)\b/.test(stdout))
    throw new BuildError(`tsc cannot find some types, which emitDecoratorMetadata needs:\n${errors}`);
  if (status !== 0) warn(actor, `tsc reports errors, and has compiled the code anyway:\n${errors}`);

  return (path) => {
    if (!/\.[cm]?tsx?$/.test(path)) return undefined;
    if (!existsSync(outputOf(path))) {
      if (/^\s*@\w/m.test(read(path)))
        throw new BuildError(
          `${relative(".", path)} lacks the metadata of its decorators: load that file with \`import\``,
        );
      return undefined;
    }

    const map = { ...JSON.parse(read(`${outputOf(path)}.map`)), sources: [basename(path)], sourceRoot: "" };
    const inline = `data:application/json;base64,${Buffer.from(JSON.stringify(map)).toString("base64")}`;
    return read(outputOf(path)).replace(/(?<=^\/\/# sourceMappingURL=).*/m, inline);
  };
}
