// The formats gzip and deflate of `node:zlib`, from pako. Brotli and Zstandard are absent, so packages choose another format.
import { Transform, type TransformCallback } from "node:stream";
import type { ZlibOptions } from "node:zlib";
import { Deflate, Inflate, Z_SYNC_FLUSH } from "pako";
import { codes, constants } from "unenv/node/zlib";
import { viewOf } from "../runtime/web/idl.ts";
import { Buffer } from "./buffer.ts";
import { withCallback } from "./callbacks.ts";
import { refuse } from "./options.ts";

/** The size of the window also tells zlib the format. */
const WINDOW_BITS = { Deflate: 15, DeflateRaw: -15, Gzip: 31, Inflate: 15, InflateRaw: -15, Gunzip: 31, Unzip: 47 };
const WINDOW_BITS_MAX = 15;
type Format = keyof typeof WINDOW_BITS;
/** Compressed data can grow a thousandfold, so a stream converts only this many bytes before its reader can stop it. */
const STEP_LEN = 4096;

/** Returns a function that converts the next bytes. Its second argument is a mode of flushing, or `true` at the end. */
function converter(format: Format, given: ZlibOptions, emit: (bytes: Uint8Array) => void) {
  const { level = -1, memLevel = 8, strategy = 0, windowBits = WINDOW_BITS_MAX, dictionary, finishFlush } = given;
  refuse("node:zlib", given, "info", "its functions return only the bytes");

  // The largest window can read all data.
  const compresses = /^(Deflate|Gzip)/.test(format);
  const smallerBy = compresses ? (WINDOW_BITS_MAX - Math.max(windowBits, 9)) * Math.sign(WINDOW_BITS[format]) : 0;
  const options = {
    windowBits: WINDOW_BITS[format] - smallerBy,
    ...(dictionary && { dictionary: viewOf(dictionary) }),
  };
  const create = () =>
    Object.assign(
      compresses ? new Deflate({ ...options, level, memLevel, strategy: strategy as 0 }) : new Inflate(options),
      {
        onData: emit,
      },
    );

  const mayBeCut = finishFlush !== undefined && finishFlush !== constants.Z_FINISH;
  let zlib = create();
  return (bytes: Uint8Array, flush: boolean | typeof Z_SYNC_FLUSH): void => {
    // A gzip file can have several members.
    if (zlib instanceof Inflate && zlib.ended && bytes[0] && format.endsWith("nzip")) zlib = create();
    if (flush === true && mayBeCut) flush = Z_SYNC_FLUSH;
    zlib.push(bytes, flush);
    const errno = zlib.err || (flush === true && zlib instanceof Inflate && !zlib.ended ? constants.Z_BUF_ERROR : 0);
    if (errno)
      throw Object.assign(new Error(zlib.msg || "unexpected end of file"), { errno, code: Reflect.get(codes, errno) });
  };
}

function convertAll(format: Format, input: string | BufferSource, options: ZlibOptions = {}): Buffer {
  const pieces: Uint8Array[] = [];
  let room = options.maxOutputLength ?? Infinity;
  converter(format, options, (piece) => {
    if ((room -= piece.length) < 0)
      throw Object.assign(new RangeError("the result exceeds maxOutputLength"), { code: "ERR_BUFFER_TOO_LARGE" });
    pieces.push(piece);
  })(viewOf(input) ?? Buffer.from(input as string), true);
  return Buffer.concat(pieces);
}

class ZlibStream extends Transform {
  readonly #convert: ReturnType<typeof converter>;
  readonly #flushesEach: boolean;

  constructor(format: Format, options: ZlibOptions = {}) {
    super();
    this.#convert = converter(format, options, (piece) => this.push(piece.slice()));
    this.#flushesEach = !!options.flush;
  }

  async #write(chunk: Uint8Array): Promise<void> {
    for (let at = 0; at < chunk.length && !this.destroyed; at += STEP_LEN)
      await this.#convert(chunk.subarray(at, at + STEP_LEN), false);
    if (chunk.length === 0 || this.#flushesEach) this.#convert(new Uint8Array(), Z_SYNC_FLUSH);
  }

  override _transform(chunk: Uint8Array, _: string, done: TransformCallback): void {
    this.#write(chunk).then(() => done(), done);
  }

  override _flush(done: TransformCallback): void {
    withCallback(this.#convert)(new Uint8Array(), true, done);
  }

  flush(...args: unknown[]): void {
    const done = args.find((arg) => typeof arg === "function") as (() => void) | undefined;
    if (this.writableEnded) done?.();
    else this.write(new Uint8Array(), done);
  }

  close(): void {
    this.destroy();
  }
}

const members: Record<string, unknown> = { ...constants, constants, codes };
for (const format of Object.keys(WINDOW_BITS) as Format[]) {
  const name = format[0].toLowerCase() + format.slice(1);
  const convert = convertAll.bind(null, format);
  members[`${name}Sync`] = convert;
  members[name] = withCallback(convert);
  members[format] = ZlibStream.bind(null, format);
  members[`create${format}`] = (options?: ZlibOptions) => new ZlibStream(format, options);
}

export default members;
