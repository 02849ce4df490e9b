// Reads the files that the actor's `files` in the manifest lists. A path is relative to the root of those files.
import { getDirectories } from "wasi:filesystem/preopens@0.2.10";
import type { Descriptor } from "wasi:filesystem/types@0.2.10";
import { StoreError } from "./errors.ts";
import { call, release, toText } from "./host.ts";

let root: Descriptor | undefined;

/** Returns `undefined` if the path does not exist. */
function withFile<T>(path: string, action: (file: Descriptor) => T): T | undefined {
  let file: Descriptor | undefined;
  try {
    root ??= getDirectories()[0]?.[0];
    return call(() => {
      file = root?.openAt({}, path.replace(/^\/+/, "") || ".", {}, { read: true });
      return file && action(file);
    });
  } catch (error) {
    if (!(error instanceof StoreError)) throw error;
    // A path that leads out of the files gives `not-permitted`.
    if (["no-entry", "not-directory", "not-permitted", "name-too-long"].includes(error.message)) return undefined;
    throw new StoreError(`failed to read ${path}: ${error.message}`, error.message);
  } finally {
    if (file) release(file);
  }
}

/** Returns the bytes of a file, or `undefined` if the path is not a file. */
export function read(path: string): Uint8Array<ArrayBuffer> | undefined {
  return withFile(path, (file) => {
    const { type, size } = file.stat();
    if (type !== "regular-file") return undefined;
    const bytes = new Uint8Array(Number(size));
    for (let at = 0, isEnd = false; at < bytes.length && !isEnd;) {
      const [chunk, ended] = file.read(BigInt(bytes.length - at), BigInt(at));
      bytes.set(chunk, at);
      [at, isEnd] = [at + chunk.length, ended];
    }
    return bytes;
  });
}

export function readText(path: string): string | undefined {
  const bytes = read(path);
  return bytes && toText(bytes);
}

/** Returns the sorted names in a folder, or `undefined` if the path is not a folder. */
export function list(path = "/"): string[] | undefined {
  return withFile(path, (folder) => {
    const [entries, names] = [folder.readDirectory(), [] as string[]];
    for (let entry; (entry = entries.readDirectoryEntry());) names.push(entry.name);
    release(entries);
    return names.sort();
  });
}
