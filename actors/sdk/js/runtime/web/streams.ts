// The streams of the web, from web-streams-polyfill. The engine's own streams follow an old draft, and accept only its signals.
import * as streams from "web-streams-polyfill";
import { define } from "../hooks.ts";

for (const [name, kind] of Object.entries(streams)) define(globalThis, name, kind);

/** The standard keeps this flag in an internal slot, and the package keeps it in this field. */
type Tracked = ReadableStream & { _disturbed: boolean };

/** Returns whether somebody has read from `stream`, or has cancelled it. */
export const isDisturbed = (stream: ReadableStream): boolean => (stream as Tracked)._disturbed;

/** Makes a stream look read, after its source was taken. */
export function retire(stream: ReadableStream): void {
  stream.getReader();
  (stream as Tracked)._disturbed = true;
}

type Bytes = Uint8Array<ArrayBuffer>;

/** The streams whose pieces belong to their reader. Any other source may fill the same buffer again. */
export const givesPieces = new WeakSet<ReadableStream>();

/** Returns a stream that calls `next` for each read, and takes over the buffer of each piece. `undefined` ends the stream. */
export function streamFrom(next: () => Promise<Bytes | undefined>, cancel?: () => void): ReadableStream<Bytes> {
  let isCancelled = false;
  const stream = new ReadableStream({
    type: "bytes",
    async pull(controller) {
      const piece = await next();
      if (isCancelled) return;
      if (piece) return controller.enqueue(piece);
      controller.close();
      controller.byobRequest?.respond(0);
    },
    cancel() {
      isCancelled = true;
      cancel?.();
    },
  });
  givesPieces.add(stream);
  return stream;
}

/** Returns a stream of one piece, which `load` returns at the first read. */
export function streamOfWhole(load: () => Bytes | Promise<Bytes>): ReadableStream<Bytes> {
  let isLoaded = false;
  return streamFrom(async () => {
    if (isLoaded) return undefined;
    isLoaded = true;
    const whole = await load();
    return whole.length > 0 ? whole : undefined;
  });
}
