// Reads the files that the actor's `files` in the manifest lists. A path is relative to the root of those files.
import { withFile } from "./files/descriptors.ts";
import { release, toText } from "./host.ts";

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
