// The streams that compress, decompress, encode and decode.
import { type Zlib, compressor, decompressor } from "./compression.ts";
import { STATE, expose, viewOf } from "./idl.ts";
import "./streams.ts";

class Pair {
  declare [STATE]: ReadableWritablePair;

  constructor(pair: ReadableWritablePair) {
    this[STATE] = pair;
  }
  get readable(): ReadableStream {
    return this[STATE].readable;
  }
  get writable(): WritableStream {
    return this[STATE].writable;
  }
}

function bytesIn(chunk: unknown): Uint8Array<ArrayBuffer> {
  const bytes = viewOf(chunk);
  if (!bytes) throw new TypeError("this stream accepts only bytes: encode a string with TextEncoder");
  return bytes.slice();
}

function through(zlib: Zlib): TransformStream {
  let pumped: Promise<void>;
  return new TransformStream({
    start: (to) => void (pumped = zlib.pump((bytes) => to.enqueue(bytes)).catch((error: unknown) => to.error(error))),
    transform: (chunk) => zlib.write(bytesIn(chunk)),
    flush: () => zlib.close().then(() => pumped),
  });
}

for (const [name, create] of Object.entries({ CompressionStream: compressor, DecompressionStream: decompressor })) {
  expose(
    name,
    class extends Pair {
      constructor(format: CompressionFormat) {
        super(through(create(format)));
      }
    },
  );
}

/** Returns a stream that passes on the results of `convert` and `finish`, unless they are empty. */
function converting<Out extends { length: number }>(
  convert: (chunk: unknown) => Out,
  finish: () => Out,
): TransformStream {
  const pass = (to: TransformStreamDefaultController, converted: Out) =>
    void (converted.length > 0 && to.enqueue(converted));
  return new TransformStream({ transform: (chunk, to) => pass(to, convert(chunk)), flush: (to) => pass(to, finish()) });
}

class TextDecoderStream extends Pair {
  readonly #decoder: TextDecoder;

  constructor(label = "utf-8", options: TextDecoderOptions = {}) {
    const decoder = new TextDecoder(label, options);
    super(
      converting(
        (chunk) => decoder.decode(bytesIn(chunk), { stream: true }),
        () => decoder.decode(),
      ),
    );
    this.#decoder = decoder;
  }
  get encoding(): string {
    return this.#decoder.encoding;
  }
  get fatal(): boolean {
    return this.#decoder.fatal;
  }
  get ignoreBOM(): boolean {
    return this.#decoder.ignoreBOM;
  }
}

class TextEncoderStream extends Pair {
  constructor() {
    const encoder = new TextEncoder();
    // A chunk may end between the two halves of a surrogate pair.
    let half = "";
    const convert = (chunk: unknown) => {
      const text = `${half}${chunk}`;
      half = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : "";
      return encoder.encode(half ? text.slice(0, -1) : text);
    };
    super(converting(convert, () => encoder.encode(half)));
  }
  get encoding(): string {
    return "utf-8";
  }
}

expose("TextDecoderStream", TextDecoderStream);
expose("TextEncoderStream", TextEncoderStream);
