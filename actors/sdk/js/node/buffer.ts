// The package `buffer`, with the encoding `base64url`, which it lacks, and with the engine's much faster UTF-8.
import { Buffer } from "buffer/index.js";

const { from, isEncoding, byteLength } = Buffer;
const { toString } = Buffer.prototype;
const [encoder, decoder] = [new TextEncoder(), new TextDecoder("utf-8", { ignoreBOM: true })];
// The decoder of base64 accepts both alphabets.
const known = (encoding: unknown) => (encoding === "base64url" ? "base64" : encoding);
const meansUtf8 = (encoding: unknown) => encoding === undefined || encoding === "utf8" || encoding === "utf-8";

Object.assign(Buffer, {
  from: (value: unknown, encoding?: unknown, length?: unknown) =>
    typeof value === "string" && meansUtf8(encoding)
      ? Object.setPrototypeOf(encoder.encode(value), Buffer.prototype)
      : Reflect.apply(from, Buffer, [value, known(encoding), length]),
  isEncoding: (encoding: string) => isEncoding(known(encoding) as string),
  byteLength: (value: string, encoding?: string) =>
    typeof value === "string" && meansUtf8(encoding)
      ? encoder.encode(value).length
      : byteLength(value, known(encoding) as string),
});
Buffer.prototype.toString = function (this: Buffer, encoding?: string, start = 0, end = this.length): string {
  if (meansUtf8(encoding)) return decoder.decode(this.subarray(Math.max(start, 0), Math.max(end, 0)));
  const text = toString.call(this, known(encoding) as string, start, end);
  return encoding === "base64url" ? text.replace(/=+$/, "").replaceAll("+", "-").replaceAll("/", "_") : text;
};

// The package accepts only a `Buffer` where Node accepts any `Uint8Array`.
for (const name of ["copy", "equals", "indexOf", "lastIndexOf", "write"]) {
  const method = Reflect.get(Buffer.prototype, name);
  Reflect.set(Buffer.prototype, name, function (this: Buffer, first: unknown, ...rest: unknown[]) {
    return method.call(
      this,
      first instanceof Uint8Array && !Buffer.isBuffer(first) ? bufferOf(first) : first,
      ...rest.map(known),
    );
  });
}

// Node does not document these methods, but parsers such as busboy call them.
for (const encoding of ["ascii", "base64", "hex", "latin1", "ucs2", "utf8"]) {
  Object.assign(Buffer.prototype, {
    [`${encoding}Slice`](this: Buffer, start?: number, end?: number) {
      return this.toString(encoding, start, end);
    },
    [`${encoding}Write`](this: Buffer, text: string, offset = 0, length = this.length - offset) {
      return this.write(text, offset, length, encoding);
    },
  });
}

function isUtf8(bytes: BufferSource): boolean {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes) !== undefined;
  } catch {
    return false;
  }
}

/** Returns a `Buffer` that shares the memory of `bytes`. */
export const bufferOf = (bytes: ArrayBufferView): Buffer =>
  Buffer.from(bytes.buffer as ArrayBuffer, bytes.byteOffset, bytes.byteLength);

const constants = { MAX_LENGTH: 2 ** 31 - 1, MAX_STRING_LENGTH: 2 ** 30 - 2 };

export { Buffer };
/** Older packages extend the prototype of this class while they load. */
const SlowBuffer = Buffer;

export default { Buffer, SlowBuffer, Blob, File, atob, btoa, constants, isUtf8, kMaxLength: constants.MAX_LENGTH };
