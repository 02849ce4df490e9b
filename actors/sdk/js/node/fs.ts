// The functions of `node:fs` that read. They see the actor's `files`.
import promises from "node:fs/promises";
import { Readable } from "node:stream";
import { piecesOf } from "../src/files/descriptors.ts";
import { withCallback } from "./callbacks.ts";
import { Stats, fileAt, find, functions } from "./fs/reading.ts";

type Options = { start?: number; end?: number; encoding?: BufferEncoding };

function createReadStream(path: string, options: Options | BufferEncoding = {}): Readable {
  const {
    start = 0,
    end = Infinity,
    encoding,
  }: Options = typeof options === "string" ? { encoding: options } : options;
  let pieces: Iterator<Uint8Array>;
  const stream = new Readable({
    encoding,
    construct: withCallback(() => {
      pieces = piecesOf(fileAt(path), start, end + 1);
      for (const event of ["open", "ready"]) stream.emit(event);
    }),
    read: (): void => void stream.push(pieces.next().value ?? null),
  });
  return Object.assign(stream, { path, close: () => void stream.destroy() });
}

const { constants } = promises;
const members: Record<string, unknown> = { ...constants, constants, promises, Stats, createReadStream };
members.existsSync = (path: string): boolean => find(path) !== undefined;
for (const [name, action] of Object.entries(functions))
  Object.assign(members, { [name]: withCallback(action), [`${name}Sync`]: action });
for (const name of ["realpath", "realpathSync"]) Object.assign(members[name] as object, { native: members[name] });

export default members;
