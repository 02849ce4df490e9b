// The package `buffer`, with the encoding `base64url`, which it lacks.
import { Buffer } from "buffer/index.js";

const { from, isEncoding, byteLength } = Buffer;
const { toString } = Buffer.prototype;
// The decoder of base64 accepts both alphabets.
const known = (encoding: unknown) => (encoding === "base64url" ? "base64" : encoding);

Object.assign(Buffer, {
  from: (value: unknown, encoding?: unknown, length?: unknown) =>
    Reflect.apply(from, Buffer, [value, known(encoding), length]),
  isEncoding: (encoding: string) => isEncoding(known(encoding) as string),
  byteLength: (value: string, encoding?: string) => byteLength(value, known(encoding) as string),
});
Buffer.prototype.toString = function (this: Buffer, encoding?: string, start?: number, end?: number): string {
  const text = toString.call(this, known(encoding) as string, start, end);
  return encoding === "base64url" ? text.replace(/=+$/, "").replaceAll("+", "-").replaceAll("/", "_") : text;
};

export const { Blob, File, atob, btoa } = globalThis;
export { Buffer };
export default { Buffer, Blob, File, atob, btoa };
