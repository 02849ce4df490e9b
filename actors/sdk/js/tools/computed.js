// Finds the modules that code may load by a computed name, such as a database's driver, a view engine or a folder of models.
//
// The bundle gets a table of these modules (runtime/require.ts). A module in that table runs only if code asks for it.
import { existsSync, readdirSync, statSync } from "node:fs";
import { dirname, join, relative, resolve } from "node:path";
import { SDK, generated, read, readJson } from "./project.js";

/** @typedef {import("./gaps.js").Bundle} Bundle */

/** esbuild gives this name to each `require` that it cannot resolve. One of its own helpers has a similar name. */
export const UNRESOLVED = /(?<!function |var |[\w$.])__require\b(?! =)/g;

const IS_MODULE = /(?<!\.d|\.(test|spec))\.[cm]?[jt]s$/;
const LEFT_OUT =
  /^(\..*|node_modules|build|coverage|tests?|__tests__|migrations|seeders|seeds|public|static|assets|views)$/;
/** A folder that the code lists must appear whole, because a missing module could be a hook that checks logins. */
const NEVER_LOADED = /^(\.git|\.weft-sdk|node_modules)$/;
const LOADS_COMPUTED = /\b(require|import)\(\s*(?!["'][^"'\n]*["']\s*\))/;
const STRING = /(["'`])((?:(?!\1)[^\\\n])*)\1/g;

/** @type {(folder: string, leftOut: RegExp) => string[]} */
function modulesIn(folder, leftOut) {
  const entries =
    existsSync(folder) && statSync(folder).isDirectory() ? readdirSync(folder, { withFileTypes: true }) : [];
  return entries.flatMap((entry) => {
    const path = join(folder, entry.name);
    if (leftOut.test(entry.name)) return [];
    return entry.isDirectory() ? modulesIn(path, leftOut) : IS_MODULE.test(entry.name) ? [path] : [];
  });
}

/**
 * Returns the modules that a pattern such as `/entities/*.entity.{js,ts}` may mean, from any folder and with any ending.
 * @type {(pattern: string, root: string) => string[]}
 */
function matching(pattern, root) {
  const [, folder = "", name] =
    /([\w-]+\/)?(?:\*\*\/)?\*([\w.-]*?)(?:\.[cm]?[jt]s|\.?\{[^}]*[jt]s[^}]*\}|\.\*)$/.exec(pattern) ?? [];
  if (name === undefined || /(migrat|seed)\w*\/$/.test(folder)) return [];
  const inFolder = (/** @type {string} */ file) =>
    /^(src|dist|build|lib|)\/?$/.test(folder) || file.includes(`/${folder}`);
  return modulesIn(root, LEFT_OUT).filter((file) => inFolder(file) && file.replace(/\.\w+$/, "").endsWith(name));
}

/**
 * Returns the project's modules that one of its files may load, or tell a package to load.
 * @type {(file: string, root: string, packagesListFolders: boolean) => string[]}
 */
function loadedBy(file, root, packagesListFolders) {
  const text = read(file);
  const strings = Array.from(text.matchAll(STRING), (found) => found[2]);
  const loadsItself = LOADS_COMPUTED.test(text);
  const found = strings.filter((pattern) => pattern.includes("*")).flatMap((pattern) => matching(pattern, root));

  // The code may join these strings to its own folder, or to the project's folder.
  const parts = strings.map((part) => part.replace(/^\$\{[^}]*\}/, "")).filter((part) => /^[\w./-]*\w$/.test(part));
  const paths = parts.flatMap((part) => [join(dirname(file), part), join(resolve("."), part)]);
  const listed = (/** @type {string} */ folder) => modulesIn(folder, folder === resolve(".") ? LEFT_OUT : NEVER_LOADED);
  if (loadsItself || (packagesListFolders && /__dirname|import\.meta/.test(text))) found.push(...paths.flatMap(listed));
  if (loadsItself) {
    const files = paths.flatMap((path) => ["", ".js", ".json", ".ts"].map((ending) => path + ending));
    found.push(...files.filter((path) => /\.(json|[cm]?[jt]s)$/.test(path) && existsSync(path)));
    if (/\breaddir/.test(text)) found.push(...listed(dirname(file)));
  }
  return found;
}

/**
 * Returns the absolute paths of the project's modules, and the names of the packages, that `bundle` may load.
 * @type {(target: import("./options.js").Target, bundle: Bundle) => string[]}
 */
export function candidatesFor({ isServer, main }, { code, metafile }) {
  if (!code.match(UNRESOLVED)) return [];
  const inputs = Object.keys(metafile.inputs);

  // The name of a view engine may be only the ending of a template.
  const { dependencies, optionalDependencies } = readJson("package.json");
  const isNamed = (/** @type {string} */ name) => [`"${name}"`, `.${name}"`].some((text) => code.includes(text));
  const names = Object.keys({ ...dependencies, ...optionalDependencies }).filter(isNamed);
  if (!isServer || !main) return names;

  const own = inputs.filter((file) => !/node_modules\/|\.weft-sdk\/|^\(|^[\w-]+:|\.json$/.test(file));
  const listsFolders = inputs.some((file) => /node_modules\/[^/]*(\/)?auto-?load/.test(file));
  // A compiled copy of the project must not be loaded beside its sources.
  const root = resolve(
    relative(".", main).includes("/") ? relative(".", main).split("/")[0].replace(/^bin$/, ".") : ".",
  );
  const files = own.flatMap((file) => loadedBy(resolve(file), root, listsFolders));
  const isInside = (/** @type {string} */ file) => !/^\.\.|node_modules\//.test(relative(".", file));
  return [...names, ...new Set(files.filter((file) => file !== main && isInside(file)))];
}

/**
 * Writes the table, and returns its path. The `broken` modules cannot be bundled, so loading one of them throws.
 * @type {(target: import("./options.js").Target, candidates: string[], broken?: string[]) => string}
 */
export function tableOf({ actor, main = "" }, candidates, broken = []) {
  const keyOf = (/** @type {string} */ name) => JSON.stringify(name[0] === "/" ? `/${relative(".", name)}` : name);
  const entries = candidates.map((name) => `${keyOf(name)}: () => require(${JSON.stringify(name)}),`);
  for (const name of broken.filter((name) => name[0] === "/")) {
    const message = `the build could not bundle ${relative(".", name)}: import that module in your code to see why`;
    entries.push(`${keyOf(name)}: () => { throw new Error(${JSON.stringify(message)}); },`);
  }

  const code = `import { provide } from ${JSON.stringify(`${SDK}runtime/require.ts`)};
    provide(${keyOf(main)}, {\n${entries.join("\n")}\n});`;
  return generated(actor, "computed", code);
}
