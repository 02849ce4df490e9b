// Opens the files that the actor's `files` in the manifest lists.
import { getDirectories } from "wasi:filesystem/preopens@0.2.10";
import type { Descriptor } from "wasi:filesystem/types@0.2.10";
import { hooks } from "../../runtime/hooks.ts";
import { StoreError } from "../errors.ts";
import { call, release } from "../host.ts";

let root: Descriptor | undefined;

/** Returns `undefined` if the path does not exist. */
export function withFile<T>(path: string, action: (file: Descriptor) => T): T | undefined {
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
    // The host would open a handle of the start-up again for each call.
    if (root && hooks.isStarting) root = void release(root);
  }
}

export function statOf(path: string): { isFile: boolean; size: number } | undefined {
  const found = withFile(path, (file) => file.stat());
  return found && { isFile: found.type === "regular-file", size: Number(found.size) };
}

const PIECE_LEN = 262_144;

/** Reads a part of a file. It opens the file for each piece, so a reader that stops early leaves no handle behind. */
export function* piecesOf(path: string, start: number, end: number): Generator<Uint8Array> {
  for (let at = start; at < end;) {
    const piece = withFile(path, (file) => file.read(BigInt(Math.min(PIECE_LEN, end - at)), BigInt(at))[0]);
    if (!piece?.length) return;
    at += piece.length;
    yield piece;
  }
}
