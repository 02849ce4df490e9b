// `IncomingMessage`: a request that a server has received, or a response that a client has received.
import { EventEmitter } from "node:events";
import { Readable } from "node:stream";
import { hooks } from "../../runtime/hooks.ts";

/** The connection of a message. The host owns the real connection, and applies its own timeouts and options. */
export class Socket extends EventEmitter {
  readable = true;
  writable = true;
  destroyed = false;
  encrypted: true | undefined;
  remoteAddress: string | undefined;

  destroy(): this {
    if (this.destroyed) return this;
    [this.destroyed, this.readable, this.writable] = [true, false, false];
    queueMicrotask(() => this.emit("close"));
    return this;
  }

  setKeepAlive(): this {
    return this;
  }
  setNoDelay(): this {
    return this;
  }
  end(): this {
    return this.destroy();
  }
  /** The outgoing message on this connection replaces this method. */
  setTimeout(_ms: number, _callback?: () => void): Socket {
    return this;
  }
}

export class IncomingMessage extends Readable {
  httpVersion = "1.1";
  httpVersionMajor = 1;
  httpVersionMinor = 1;
  method: string | undefined;
  url = "";
  headers: Record<string, string | string[] | undefined> = {};
  rawHeaders: string[] = [];
  trailers = {};
  complete = false;
  aborted = false;
  connection: Socket;
  #message: Request | Response | undefined;
  #reader: ReadableStreamDefaultReader | undefined;

  constructor(
    public socket: Socket,
    message?: Request | Response,
  ) {
    super();
    this.connection = socket;
    this.#message = message;
    message?.headers.forEach((value, name) => {
      this.rawHeaders.push(name, value);
      this.headers[name] = name === "set-cookie" ? message.headers.getSetCookie() : value;
    });
  }

  get headersDistinct(): Record<string, unknown[]> {
    return Object.fromEntries(Object.entries(this.headers).map(([name, value]) => [name, [value].flat()]));
  }

  /** Returns the next piece of the body, or `undefined` at its end. */
  async _next(): Promise<Uint8Array | undefined> {
    this.#reader ??= this.#message?.body?.getReader();
    return (await this.#reader?.read())?.value;
  }

  override _read(): void {
    this._next()
      .then(
        (piece) => {
          this.complete = !piece;
          this.socket?.emit("progress");
          if (piece?.length === 0) this._read();
          else this.push(piece ?? null);
        },
        (error: Error) => this.destroy(error),
      )
      .catch(hooks.reportUncaught);
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!this.complete) {
      this.aborted = true;
      this.emit("aborted");
      this.#reader?.cancel().catch(() => undefined);
      this.socket?.destroy();
    }
    done(this.listenerCount("error") > 0 ? error : null);
  }

  setTimeout(ms: number, callback?: () => void): this {
    this.socket.setTimeout(ms, callback);
    return this;
  }
}
