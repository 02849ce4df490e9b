// Adds small web APIs that the engine lacks.
import { define } from "../runtime/hooks.ts";

function parse(url: string | URL, base?: string | URL): URL | null {
  try {
    return base === undefined ? new URL(url) : new URL(url, base);
  } catch {
    return null;
  }
}
define(URL, "parse", parse);
define(URL, "canParse", (url: string | URL, base?: string | URL) => parse(url, base) !== null);

// The engine requires a reason.
const { abort } = AbortSignal;
define(AbortSignal, "abort", (reason: unknown = new DOMException("This operation was aborted", "AbortError")) =>
  abort.call(AbortSignal, reason),
);

for (const { prototype } of [Request, Response]) {
  define(prototype, "bytes", async function bytes(this: Body) {
    return new Uint8Array(await this.arrayBuffer());
  });
}

async function* values(this: ReadableStream, options: { preventCancel?: boolean } = {}) {
  const reader = this.getReader();
  let isOpen = true;
  try {
    for (;;) {
      isOpen = false;
      const { done, value } = await reader.read();
      if (done) return;
      isOpen = true;
      yield value;
    }
  } finally {
    if (isOpen && !options.preventCancel) await reader.cancel();
    reader.releaseLock();
  }
}
define(ReadableStream.prototype, "values", values);
define(ReadableStream.prototype, Symbol.asyncIterator, values);
define(ReadableStream, "from", (source: Iterable<unknown> | AsyncIterable<unknown>) => {
  const items = (async function* () {
    yield* source;
  })();
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await items.next();
      return done ? controller.close() : controller.enqueue(value);
    },
    cancel: async () => void (await items.return()),
  });
});

/** A pair of streams that passes on the results of `convert`, which is called without a chunk at the end. */
class Converter<In, Out extends { length: number }> {
  readonly readable: ReadableStream<Out>;
  readonly writable: WritableStream<In>;

  constructor(convert: (chunk?: In) => Out) {
    const pass = (chunk: In | undefined, controller: TransformStreamDefaultController<Out>) => {
      const converted = convert(chunk);
      if (converted.length > 0) controller.enqueue(converted);
    };
    const { readable, writable } = new TransformStream<In, Out>({
      transform: pass,
      flush: (to) => pass(undefined, to),
    });
    [this.readable, this.writable] = [readable, writable];
  }
}

class TextDecoderStream extends Converter<BufferSource, string> {
  readonly encoding: string;

  constructor(label = "utf-8", options: TextDecoderOptions = {}) {
    const decoder = new TextDecoder(label, options);
    super((chunk) => (chunk ? decoder.decode(chunk, { stream: true }) : decoder.decode()));
    this.encoding = decoder.encoding;
  }
}

class TextEncoderStream extends Converter<string, Uint8Array> {
  readonly encoding = "utf-8";

  constructor() {
    // A chunk may end between the two halves of a surrogate pair.
    let half = "";
    super((chunk) => {
      const text = half + (chunk ?? "");
      half = chunk !== undefined && /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : "";
      return new TextEncoder().encode(half ? text.slice(0, -1) : text);
    });
  }
}
define(globalThis, "TextDecoderStream", TextDecoderStream);
define(globalThis, "TextEncoderStream", TextEncoderStream);
