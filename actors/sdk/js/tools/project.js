// The functions that all steps of the build share. This file uses only Node's own modules, because it runs first.
import { createHash } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";

/** The folder of the SDK. */
export const SDK = fileURLToPath(new URL("..", import.meta.url));

/** A failure whose message is meant for the user, without a stack. */
export class BuildError extends Error {}

/** @type {(file: string) => string} */
export const read = (file) => (existsSync(file) ? readFileSync(file, "utf8") : "");

/** @type {(folder: string) => string[]} */
export const withParents = (folder) => [folder, ...(dirname(folder) === folder ? [] : withParents(dirname(folder)))];

/** @type {(...parts: unknown[]) => string} */
export const digest = (...parts) => createHash("sha256").update(JSON.stringify(parts)).digest("hex");

/** @type {(place: string, text: string) => void} */
export const warn = (place, text) => console.error(`warning: ${place}: ${text}`);

/**
 * Returns an empty object if the file does not exist.
 * @type {(file: string) => Record<string, any>}
 */
export function readJson(file) {
  try {
    return JSON.parse(read(file).replace(/^\ufeff/, "") || "{}");
  } catch (error) {
    throw new BuildError(`${file} is not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/**
 * Writes a module for the bundle of an actor, and returns its path.
 * @type {(actor: string, name: string, code: string) => string}
 */
export function generated(actor, name, code) {
  // With `"sideEffects": false` in the project's own file, esbuild would drop the module.
  writeFileSync(`build/.cache/${actor}/package.json`, '{ "type": "module" }');
  writeFileSync(`build/.cache/${actor}/${name}.js`, code);
  return `./build/.cache/${actor}/${name}.js`;
}
