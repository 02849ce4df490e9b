// Stores the versions of R2 objects as blobs.
//
// A blob is named `HASH.VERSION.SIZE`, where HASH is the SHA-256 of its key. Its entry follows its bytes, as JSON. Backups of
// the index and of the blobs show different moments, so a version must be usable without the index.
import { knownLengths } from "../../runtime/web/body.ts";
import { streamFrom } from "../../runtime/web/streams.ts";
import { type Container, open } from "../../src/blobs.ts";
import { toText } from "../../src/host.ts";
import type { Entry, Range } from "./objects.ts";

/** A body up to this size is read at once. */
const PIECE_LEN = 1 << 20;
/** An invocation can have only 16 open blobs. Further bodies open their blob for each piece, and fail if another invocation replaces it. */
let streamsLeft = 8;
/** For each blob, the functions that make such bodies read their rest before this invocation deletes the blob. */
const unread = new Map<string, (() => void)[]>();

const nameOf = ({ keyHash, version, size }: Entry): string => `${keyHash}.${version}.${size}`;

export class Versions {
  readonly #blobs: Container;

  constructor(container: string) {
    this.#blobs = open(container);
  }

  /** This does not yield, so concurrent calls never have more than one upload open. */
  store(entry: Entry, bytes: Uint8Array): void {
    this.#blobs.put(nameOf(entry), [bytes, JSON.stringify(entry)]);
  }

  /** The operation has taken effect already, so it must not fail here. */
  discard(entry: Entry): void {
    try {
      for (const readRest of unread.get(nameOf(entry)) ?? []) readRest();
      unread.delete(nameOf(entry));
      this.#blobs.delete(nameOf(entry));
    } catch (cause) {
      console.error(new Error(`failed to delete the unused blob ${nameOf(entry)}`, { cause }));
    }
  }

  #inPieces(name: string, { offset, length }: Range): ReadableStream | undefined {
    const end = offset + length;
    let rest: Uint8Array<ArrayBuffer> | undefined;
    const read = (lenMax: number) => {
      if (offset === end) return undefined;
      const piece = this.#blobs.get(name, { offset, length: Math.min(lenMax, end - offset) });
      if (!piece) throw new Error("the object was replaced or deleted while its body was read");
      offset += piece.length;
      return piece;
    };
    const next = async () => {
      const piece = rest ?? read(PIECE_LEN);
      rest = undefined;
      return piece;
    };
    if (!this.#blobs.has(name)) return undefined;
    unread.set(name, [...(unread.get(name) ?? []), () => (rest = read(Infinity))]);
    return streamFrom(next, () => (offset = end));
  }

  /** Returns `undefined` if the blob does not exist. */
  read(entry: Entry, range: Range): BodyInit | undefined {
    const name = nameOf(entry);
    try {
      if (range.length <= PIECE_LEN) return range.length === 0 ? "" : this.#blobs.get(name, range);
      const stream = streamsLeft-- > 0 ? this.#blobs.getStream(name, range) : this.#inPieces(name, range);
      if (stream) knownLengths.set(stream, range.length);
      return stream;
    } catch (error) {
      if (this.#blobs.has(name)) throw error;
      return undefined;
    }
  }

  /** Searches all blobs for the newest version of the same object. */
  newest({ keyHash }: Entry): Entry | undefined {
    const found: Entry[] = [];
    for (const name of this.#blobs.names()) {
      const json =
        name.startsWith(keyHash) && this.#blobs.get(name, { offset: Number(name.split(".")[2]), length: PIECE_LEN });
      if (json) found.push(JSON.parse(toText(json)));
    }
    return found.sort((a, b) => b.uploadedMs - a.uploadedMs)[0];
  }
}
