// The functions of `node:fs` that read, over the actor's `files`.
import { resolve } from "node:path";
import { hooks } from "../../runtime/hooks.ts";
import { list, read } from "../../src/files.ts";
import { statOf } from "../../src/files/descriptors.ts";
import { type Buffer, bufferOf } from "../buffer.ts";
import { refuse, warnOfIgnored } from "../options.ts";

type Path = string | URL;
type Options = { encoding?: string | null; withFileTypes?: boolean; recursive?: boolean; throwIfNoEntry?: boolean };

const REASONS = {
  ENOENT: "no such file or directory",
  EISDIR: "illegal operation on a directory",
  ENOTDIR: "not a directory",
  EROFS: "read-only file system",
};
const W_OK = 2;

function fail(code: keyof typeof REASONS, syscall: string, path: Path): never {
  throw Object.assign(new Error(`${code}: ${REASONS[code]}, ${syscall} '${path}'`), { code, syscall, path });
}

const absolute = (path: Path): string => resolve(path instanceof URL ? decodeURIComponent(path.pathname) : `${path}`);

export class Stats {
  readonly ino = 0;
  // The files have no times. Servers derive an ETag from this time, so a fixed time would hide a deploy from browsers.
  readonly mtimeMs = Date.now();
  readonly mtime = new Date(this.mtimeMs);
  readonly ctime = this.mtime;

  constructor(
    readonly size: number,
    readonly mode: number,
  ) {}

  isFile = (): boolean => this.mode >= 0o100000;
  isDirectory = (): boolean => !this.isFile();
  isSymbolicLink = (): boolean => false;
  isBlockDevice = this.isSymbolicLink;
  isCharacterDevice = this.isSymbolicLink;
  isFIFO = this.isSymbolicLink;
  isSocket = this.isSymbolicLink;
}

/** Code lists a folder to find the modules that it then requires, so the bundled modules appear as files. */
function modulesIn(folder: string): string[] {
  const prefix = folder.replace(/\/?$/, "/");
  const inside = hooks.modulePaths?.filter((path) => path.startsWith(prefix)) ?? [];
  return inside.map((path) => path.slice(prefix.length).split("/")[0]);
}

export function find(given: Path): Stats | undefined {
  const path = absolute(given);
  if (hooks.modulePaths?.includes(path)) return new Stats(0, 0o100444);
  if (modulesIn(path).length > 0) return new Stats(0, 0o40555);
  if (hooks.isBuilding && hooks.settings) {
    // A mounted folder never has the file that dotenv looks for.
    if (hooks.settings.hasFiles && !/\/\.env(\.[^/]*)?$/.test(path)) hooks.readEarly(`the file ${path}`);
    return undefined;
  }
  const found = path.includes("\0") ? undefined : statOf(path);
  return found && new Stats(found.size, found.isFile ? 0o100444 : 0o40555);
}

const existing = (path: Path, syscall: string): Stats => find(path) ?? fail("ENOENT", syscall, path);

function stat(path: Path, options?: Options): Stats | undefined {
  refuse("node:fs", options, "bigint", "its results have only numbers");
  return options?.throwIfNoEntry === false ? find(path) : existing(path, "stat");
}

/** Returns the absolute path of a file that exists. */
export const fileAt = (path: Path): string =>
  existing(path, "open").isFile() ? absolute(path) : fail("EISDIR", "read", path);

function readFile(path: Path, options?: string | Options | null): Buffer | string {
  warnOfIgnored("node:fs", options, "signal", "it reads a file at once");
  const bytes = bufferOf(read(fileAt(path)) ?? fail("ENOENT", "open", path));
  const encoding = typeof options === "string" ? options : options?.encoding;
  return encoding ? bytes.toString(encoding) : bytes;
}

function readdir(path: Path, options?: Options): unknown[] {
  if (existing(path, "scandir").isFile()) fail("ENOTDIR", "scandir", path);
  // The build has no other files, and the start-up would find them.
  if (hooks.isBuilding && hooks.settings?.hasFiles) hooks.readEarly(`the folder ${absolute(path)}`);
  const names = new Set([...((!hooks.isBuilding && list(absolute(path))) || []), ...modulesIn(absolute(path))]);

  return [...names].sort().flatMap((name) => {
    const inner = `${absolute(path)}/${name}`;
    const stats = existing(inner, "stat");
    const below = options?.recursive && stats.isDirectory() ? readdir(inner, options) : [];
    if (options?.withFileTypes) return [Object.assign(stats, { name, parentPath: path }), ...below];
    return [name, ...below.map((rest) => `${name}/${rest}`)];
  });
}

export const functions = {
  ...{ readFile, readdir, stat, lstat: stat },
  access: (path: Path, mode = 0): void =>
    void (existing(path, "access") && mode & W_OK && fail("EROFS", "access", path)),
  realpath: (path: Path): string => (existing(path, "lstat"), absolute(path)),
};
