// The body of a request or a response. It becomes a stream only if the app asks for one, because streams are slow.
import { IncomingBody, type OutgoingBody } from "../wasi/bodies.ts";
import { defer } from "../wasi/loop.ts";
import { Blob, FormData, piecesOf, sharing } from "./blob.ts";
import { encodeForm, parseForm } from "./form-data.ts";
import { type Headers, add } from "./headers.ts";
import { STATE, viewOf } from "./idl.ts";
import { givesPieces, isDisturbed, retire, streamFrom, streamOfWhole } from "./streams.ts";

type Bytes = Uint8Array<ArrayBuffer>;
/** A source that can be sent repeatedly. */
export type Whole = string | Bytes | Blob;
export type Source = Whole | IncomingBody | ReadableStream;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Shorter pieces are left to the collector. */
const SHORT_LEN_MAX = 4096;
const TRUSTED_AFTER_LEN = 1 << 20;

/** The source of each stream that this module has created. While nobody has read the stream, the source can stand in for it. */
const origins = new WeakMap<ReadableStream, Source>();

/** The lengths of streams that come from a store. */
export const knownLengths = new WeakMap<ReadableStream, number>();

export const isWhole = (source: Source): source is Whole =>
  !(source instanceof IncomingBody || source instanceof ReadableStream);

function pieceOf(chunk: unknown): Uint8Array {
  const piece = viewOf(chunk);
  if (!piece) throw new TypeError("the stream of a body must deliver bytes: encode a string with TextEncoder");
  return piece;
}

/** Node.js and workerd accept an async iterable as a body, such as a stream of Node.js. */
function streamOfPieces(source: AsyncIterable<unknown>): ReadableStream {
  const chunks = source[Symbol.asyncIterator]();
  async function next(): Promise<Bytes | undefined> {
    const { done, value } = await chunks.next();
    const piece = done ? undefined : typeof value === "string" ? encoder.encode(value) : pieceOf(value).slice();
    return piece?.length === 0 ? next() : piece;
  }
  return streamFrom(next, () => void chunks.return?.());
}

export async function bytesOf(source: Source): Promise<Bytes> {
  if (typeof source === "string") return encoder.encode(source);
  if (source instanceof Uint8Array) return source;
  if (source instanceof Blob) return new Uint8Array(await source.arrayBuffer());
  if (source instanceof IncomingBody) return join(() => source.read(), Number(source.announced()));

  const reader = source.getReader();
  return join(async () => {
    const { done, value } = await reader.read();
    // The app may fill the same buffer again for its next chunk.
    return done ? undefined : pieceOf(value).slice();
  }, 0);
}

/** Frees bytes that nobody else has. The collector would run only after several copies of a large body have piled up. */
const release = ({ buffer }: Bytes): void => void (buffer.byteLength > SHORT_LEN_MAX && buffer.transfer(0));

/** Reads pieces into one buffer. It trusts the `announced` length only after the sender has begun to keep its word. */
async function join(next: () => Promise<Bytes | undefined>, announced: number): Promise<Bytes> {
  const first = await next();
  if (!first) return new Uint8Array(0);

  let [whole, len] = [first, first.length];
  for (let piece; (piece = await next());) {
    const needed = len + piece.length;
    const room = needed > TRUSTED_AFTER_LEN && needed <= announced ? announced : Math.ceil(1.25 * needed);
    if (needed > whole.length) whole = new Uint8Array(whole.buffer.transfer(room));
    whole.set(piece, len);
    len = needed;
    release(piece);
  }
  return len === whole.length ? whole : new Uint8Array(whole.buffer.transfer(len));
}

export class Content {
  declare source: Source;
  declare isTaken: boolean;

  constructor(source: Source) {
    this.source = source;
    this.isTaken = false;
  }

  /** Converts a body that the app has given, and adds its type to `headers` unless they have one. */
  static of(init: unknown, headers: Headers): Content {
    let source: Source;
    let type = "";
    if (typeof init === "string") {
      source = init;
      type = "text/plain;charset=UTF-8";
    } else if (init instanceof ReadableStream) {
      if (init.locked || isDisturbed(init)) throw new TypeError("a stream that is locked or was read cannot be a body");
      source = init;
    } else if (init instanceof URLSearchParams) {
      source = `${init}`;
      type = "application/x-www-form-urlencoded;charset=UTF-8";
    } else if (init instanceof Blob || init instanceof FormData) {
      source = init instanceof Blob ? init : encodeForm(init);
      type = source.type;
    } else {
      const bytes = viewOf(init);
      if (!bytes && Symbol.asyncIterator in Object(init))
        return new Content(streamOfPieces(init as AsyncIterable<unknown>));
      if (!bytes) return Content.of(`${init}`, headers);
      source = bytes.slice();
    }
    if (type !== "" && !headers[STATE].names.includes("content-type")) add(headers[STATE], "content-type", type);
    return new Content(source);
  }

  get isUsed(): boolean {
    return this.isTaken || (this.source instanceof ReadableStream && isDisturbed(this.source));
  }

  checkUsable(): void {
    if (this.isUsed) throw new TypeError("the body has been read already: call clone() before you read it");
    if (this.source instanceof ReadableStream && this.source.locked)
      throw new TypeError("the body is locked by a reader");
  }

  stream(): ReadableStream {
    const { source } = this;
    if (source instanceof ReadableStream) return source;
    const stream =
      source instanceof IncomingBody
        ? streamFrom(
            () => source.read(),
            () => source.end(),
          )
        : streamOfWhole(() => bytesOf(source));
    if (this.isTaken) retire(stream);
    else origins.set(stream, source);
    return (this.source = stream);
  }

  /** Marks the body as used, and returns its simplest source. */
  take(): Source {
    const { source } = this;
    if (this.isTaken || typeof source !== "string") this.checkUsable();
    this.isTaken = true;
    const origin = typeof source !== "string" && origins.get(source as ReadableStream);
    if (!origin) return source;
    retire(source as ReadableStream);
    return origin;
  }

  /** Like `take`, for another message. That message gets its own stream, so that this one is locked. */
  move(): Source {
    const source = this.take();
    return source instanceof ReadableStream ? source.pipeThrough(new TransformStream()) : source;
  }

  clone(): Content {
    this.checkUsable();
    const origin = (this.source instanceof ReadableStream && origins.get(this.source)) || this.source;
    // A reader gets the bytes themselves, and may change them.
    if (isWhole(origin)) return new Content(origin instanceof Uint8Array ? origin.slice() : origin);
    const [own, other] = this.stream().tee();
    this.source = own;
    return new Content(other);
  }
}

/** The length of a body, if its source knows it. A string must be encoded first. */
export function lengthOf(source: Exclude<Source, string>): string | null {
  if (source instanceof Uint8Array) return `${source.length}`;
  if (source instanceof Blob) return `${source.size}`;
  return source instanceof IncomingBody ? source.announced() : (knownLengths.get(source)?.toString() ?? null);
}

/**
 * Returns a stream that fails unless `stream` has exactly `length` bytes. It holds back the last piece until the end, because a
 * server would accept the beginning of a longer body.
 */
export function withExactLength(stream: ReadableStream, length: number): ReadableStream {
  const wrong = () =>
    new TypeError(`the body does not have the ${length} bytes of its content-length: correct or delete that header`);
  let left = length;
  let last: Uint8Array | undefined;
  return stream.pipeThrough(
    new TransformStream({
      transform(chunk, to) {
        const piece = pieceOf(chunk).slice();
        if ((left -= piece.length) < 0) throw wrong();
        if (left > 0) to.enqueue(piece);
        else last ??= piece;
      },
      flush(to) {
        if (left > 0) throw wrong();
        if (last) to.enqueue(last);
      },
    }),
  );
}

export const encoded = (source: Source): Exclude<Source, string> =>
  typeof source === "string" ? encoder.encode(source) : source;

/** Writes all of `source`, or as much as the receiver takes. The caller must finish or abort the body. */
export async function writeAll(source: Source, to: OutgoingBody): Promise<void> {
  if (source instanceof IncomingBody) return to.copyFrom(source);
  if (isWhole(source)) {
    const pieces = (source instanceof Blob && piecesOf(source)) || [await bytesOf(source)];
    for (const piece of pieces) await to.write(piece);
    return;
  }

  const reader = source.getReader();
  const cancel = () => reader.cancel().catch(() => undefined);
  // A pending read must end too. The reactions to an aborted signal come first, while the stream still works.
  to.onAbort = () => defer(cancel);
  if (!to.isOpen) to.onAbort();
  try {
    while (to.isOpen) {
      const { done, value } = await reader.read();
      if (done) return;
      const piece = pieceOf(value);
      if (!to.tryWrite(piece)) await to.write(givesPieces.has(source) ? piece : piece.slice());
    }
  } catch (error) {
    reader.cancel(error).catch(() => undefined);
    throw error;
  }
}

/** Ends a body that nobody will read. */
export function discard(source: Source): void {
  if (source instanceof IncomingBody) source.end();
  else if (source instanceof ReadableStream) source.cancel().catch(() => undefined);
}

const take = (message: Body): Promise<Bytes> => bytesOf(message[STATE].content?.take() ?? "");

/** The members that `Request` and `Response` share. */
export abstract class Body {
  declare [STATE]: { content: Content | null };
  abstract readonly headers: Headers;

  get body(): ReadableStream | null {
    return this[STATE].content?.stream() ?? null;
  }
  get bodyUsed(): boolean {
    return this[STATE].content?.isUsed ?? false;
  }
  async arrayBuffer(): Promise<ArrayBuffer> {
    return (await take(this)).buffer;
  }
  async bytes(): Promise<Bytes> {
    return await take(this);
  }
  async text(): Promise<string> {
    return decoder.decode(await take(this));
  }
  async json(): Promise<unknown> {
    return JSON.parse(decoder.decode(await take(this)));
  }
  async blob(): Promise<Blob> {
    const bytes = await take(this);
    return sharing(new Blob([], { type: this.headers.get("content-type") ?? "" }), [bytes]);
  }
  async formData(): Promise<FormData> {
    return parseForm(await take(this), this.headers.get("content-type") ?? "");
  }
}

/** Adds those members to a class. In the standard they are a mixin, and not a base class. */
export function includeBody(kind: { prototype: object }): void {
  const members: PropertyDescriptorMap = Object.getOwnPropertyDescriptors(Body.prototype);
  Reflect.deleteProperty(members, "constructor");
  Object.defineProperties(kind.prototype, members);
}
