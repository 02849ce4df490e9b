// `OutgoingMessage`: the headers and the body that a server or a client writes.
//
// As on Node.js, it is not a `Writable`, and it has the members `_header` and `_implicitHeader`. Middleware relies on both.
import { Stream } from "node:stream";
import { TOKEN } from "../../runtime/web/headers.ts";
import { Buffer } from "../buffer.ts";
import { Socket } from "./incoming.ts";

export type HeaderValue = string | number | string[];
type Bytes = Uint8Array<ArrayBuffer>;
export type Body = Bytes | ReadableStream<Bytes>;

/** `write` returns `false` once this many bytes wait for the receiver. */
const QUEUE_LEN = 65_536;

export const coded = (code: string, error: Error): Error => Object.assign(error, { code });

export function validateHeaderName(name: string): void {
  if (typeof name !== "string" || !TOKEN.test(name))
    throw coded("ERR_INVALID_HTTP_TOKEN", new TypeError(`Header name must be a valid HTTP token ["${name}"]`));
}

export function validateHeaderValue(name: string, value: unknown): void {
  if (value === undefined)
    throw coded("ERR_HTTP_INVALID_HEADER_VALUE", new TypeError(`Invalid value "undefined" for header "${name}"`));
  if (/[^\t -~\x80-\xff]/.test(`${value}`))
    throw coded("ERR_INVALID_CHAR", new TypeError(`Invalid character in header content ["${name}"]`));
}

/** Returns a copy, because the caller may fill its buffer again. */
function bytesOf(chunk: unknown, encoding: unknown): Bytes {
  if (typeof chunk === "string") return Buffer.from(chunk, typeof encoding === "string" ? encoding : "utf8") as Bytes;
  if (chunk instanceof Uint8Array) return new Uint8Array(chunk);
  throw coded("ERR_INVALID_ARG_TYPE", new TypeError("a chunk must be a string, a Buffer or a Uint8Array"));
}

const callbackIn = (args: unknown[]) =>
  args.find((arg) => typeof arg === "function") as ((error?: Error) => void) | undefined;

export abstract class OutgoingMessage extends Stream {
  writable = true;
  writableEnded = false;
  writableFinished = false;
  writableNeedDrain = false;
  finished = false;
  destroyed = false;
  closed = false;
  connection: Socket;
  /** It is set once the headers cannot change any more. */
  _header: string | null = null;
  readonly #headers = new Map<string, [string, HeaderValue]>();
  #stream: ReadableStreamDefaultController<Bytes> | undefined;
  #discardsBody = false;

  constructor(public socket = new Socket()) {
    super();
    this.connection = socket;
    socket.once("close", () => this.destroy());
  }

  /** Sets `_header`. */
  abstract _implicitHeader(): void;
  /** Sends the message, and returns whether it can have a body. */
  protected abstract _dispatch(headers: [string, string][], body: Body): boolean;

  get headersSent(): boolean {
    return !!this._header;
  }

  protected _checkUnsent(verb: string): void {
    if (this._header)
      throw coded("ERR_HTTP_HEADERS_SENT", new Error(`Cannot ${verb} headers after they are sent to the client`));
  }

  setHeader(name: string, value: HeaderValue): this {
    this._checkUnsent("set");
    validateHeaderName(name);
    validateHeaderValue(name, value);
    this.#headers.set(name.toLowerCase(), [name, value]);
    return this;
  }

  appendHeader(name: string, value: HeaderValue): this {
    const before = this.getHeader(name);
    return this.setHeader(name, before === undefined ? value : [before, value].flat().map(String));
  }

  setHeaders(headers: Iterable<[string, HeaderValue]>): this {
    for (const [name] of headers) this.removeHeader(name);
    for (const [name, value] of headers) this.appendHeader(name, value);
    return this;
  }

  removeHeader(name: string): void {
    this._checkUnsent("remove");
    this.#headers.delete(name.toLowerCase());
  }

  getHeader(name: string): HeaderValue | undefined {
    return this.#headers.get(name.toLowerCase())?.[1];
  }
  hasHeader(name: string): boolean {
    return this.#headers.has(name.toLowerCase());
  }
  getHeaderNames(): string[] {
    return [...this.#headers.keys()];
  }
  getRawHeaderNames(): string[] {
    return Array.from(this.#headers.values(), ([name]) => name);
  }
  getHeaders(): Record<string, HeaderValue> {
    return Object.setPrototypeOf(
      Object.fromEntries(Array.from(this.#headers, ([name, [, value]]) => [name, value])),
      null,
    );
  }

  #send(body: Body): void {
    const pairs = [...this.#headers].flatMap(([name, [, value]]) =>
      [value].flat().map((one): [string, string] => [name, `${one}`]),
    );
    this.#discardsBody = !this._dispatch(pairs, body);
  }

  flushHeaders(): void {
    if (!this._header) this._implicitHeader();
    if (this.#stream || this.finished) return;
    const source: UnderlyingDefaultSource<Bytes> = {
      start: (controller) => void (this.#stream = controller),
      pull: () =>
        void (this.writableNeedDrain && queueMicrotask(() => ((this.writableNeedDrain = false), this.emit("drain")))),
      cancel: () => void this.destroy(),
    };
    this.#send(new ReadableStream(source, new ByteLengthQueuingStrategy({ highWaterMark: QUEUE_LEN })));
  }

  write(chunk: unknown, ...rest: unknown[]): boolean {
    const [bytes, callback] = [bytesOf(chunk, rest[0]), callbackIn(rest)];
    if (this.finished || this.destroyed) {
      const error = coded("ERR_STREAM_WRITE_AFTER_END", new Error("write after end"));
      const isReported = !this.destroyed;
      queueMicrotask(() => (callback?.(error), isReported && this.emit("error", error)));
      return false;
    }
    this.flushHeaders();
    if (!this.#discardsBody && bytes.length > 0) this.#stream?.enqueue(bytes);
    const hasRoom = (this.#stream?.desiredSize ?? 0) > 0;
    this.writableNeedDrain ||= !hasRoom;
    if (callback) queueMicrotask(callback);
    return hasRoom;
  }

  end(...args: unknown[]): this {
    const callback = callbackIn(args);
    if (callback && this.writableFinished) queueMicrotask(callback);
    else if (callback) this.once("finish", callback);
    if (this.finished || this.destroyed) return this;
    const bytes = bytesOf(args[0] && args[0] !== callback ? args[0] : "", args[1]);
    if (!this._header) this._implicitHeader();
    this.finished = this.writableEnded = true;
    if (!this.#stream) this.#send(bytes);
    else if (bytes.length > 0) this.#stream.enqueue(bytes);
    this.#stream?.close();
    // Listeners that are added in the same turn must still get the event.
    setImmediate(() => ((this.writableFinished = true), this.emit("finish")));
    return this;
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    if (!this.finished) this.#stream?.error(error ?? new Error("the message was destroyed before its end"));
    queueMicrotask(() => ((this.closed = true), this.emit("close")));
    return this;
  }

  /** The host decides how writes are combined. */
  cork(): void {}
  uncork(): void {}
}
