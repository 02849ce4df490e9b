// Installs the packages of the project and of the SDK. This file uses only Node's own modules, because it runs first.
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { fileURLToPath } from "node:url";

/** The folder of the SDK. */
export const SDK = fileURLToPath(new URL("..", import.meta.url));

/** A failure whose message is meant for the user, without a stack. */
export class BuildError extends Error {}

/** @type {(file: string) => string} */
export const read = (file) => (existsSync(file) ? readFileSync(file, "utf8") : "");

/** @type {(...parts: unknown[]) => string} */
export const digest = (...parts) => createHash("sha256").update(JSON.stringify(parts)).digest("hex");

/** @type {(place: string, text: string) => void} */
export const warn = (place, text) => console.error(`warning: ${place}: ${text}`);

/**
 * Runs npm in `folder`, unless the packages that it lists are installed.
 * @param {string} folder
 * @param {"install" | "ci"} command
 * @param {string} what
 */
export function install(folder, command, what) {
  const wanted = () => digest(read(join(folder, "package.json")), read(join(folder, "package-lock.json")));
  const stamp = join(folder, "node_modules/.installed");
  if (read(stamp) === wanted()) return;
  console.error(`installing ${what}`);
  // No package needs its install scripts here, and some of those scripts would download programs.
  const args = [command, "--include=dev", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"];
  const { status, error } = spawnSync("npm", [...args, "--prefer-offline"], { cwd: folder, stdio: "inherit" });
  if (status !== 0) throw new BuildError(`failed to install ${what}${error ? `: ${error.message}` : ""}`);
  mkdirSync(join(folder, "node_modules"), { recursive: true });
  writeFileSync(stamp, wanted());
}

export function installPackages() {
  if (existsSync("package.json")) install(".", "install", "the packages of package.json");
  // A copy that npm has installed has its packages already.
  if (SDK.includes("/node_modules/")) return;
  install(SDK, "ci", "the build tools of the SDK");
  // With these links, esbuild, tsc and editors find the SDK like any other package. A link to the whole folder would
  // make `npm install` delete the SDK's own packages.
  const folder = "node_modules/@weft/sdk";
  if (!existsSync(`${folder}/src`)) {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true });
    for (const name of ["package.json", "globals.d.ts", "src"])
      symlinkSync(relative(folder, SDK + name), `${folder}/${name}`);
  }
}
