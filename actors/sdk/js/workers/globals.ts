// The small globals that workerd has beyond the standards of the web.
import timers from "../node/timers/promises.ts";
import "../polyfills/caches.ts";
import { define } from "../runtime/hooks.ts";
import { viewOf } from "../runtime/web/idl.ts";

function bytesIn(chunk: unknown): Uint8Array {
  const bytes = typeof chunk === "string" ? new TextEncoder().encode(chunk) : viewOf(chunk);
  if (!bytes) throw new TypeError("expected bytes");
  return bytes.slice();
}

class IdentityTransformStream extends TransformStream {
  constructor() {
    super({ transform: (chunk, to) => to.enqueue(bytesIn(chunk)) });
  }
}

class FixedLengthStream extends TransformStream {
  constructor(length: number | bigint) {
    let left = Number(length);
    super({
      transform(chunk, to) {
        const bytes = bytesIn(chunk);
        if ((left -= bytes.length) < 0) throw new TypeError(`the stream has more than its ${length} bytes`);
        to.enqueue(bytes);
      },
      flush() {
        if (left > 0) throw new TypeError(`the stream has ended before its ${length} bytes`);
      },
    });
  }
}

define(globalThis, "IdentityTransformStream", IdentityTransformStream);
define(globalThis, "FixedLengthStream", FixedLengthStream);
define(globalThis, "scheduler", timers.scheduler);
define(Headers.prototype, "getAll", function (this: Headers, name: string): string[] {
  if (name.toLowerCase() !== "set-cookie") throw new TypeError("getAll accepts only the name Set-Cookie");
  return this.getSetCookie();
});
define(SubtleCrypto.prototype, "timingSafeEqual", (first: BufferSource, second: BufferSource): boolean => {
  const [a, b] = [bytesIn(first), bytesIn(second)];
  if (a.length !== b.length) throw new TypeError("the two inputs must have the same length");
  return a.reduce((difference, byte, at) => difference | (byte ^ b[at]), 0) === 0;
});
