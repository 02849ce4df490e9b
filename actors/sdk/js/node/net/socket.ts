// `Socket` of `node:net`: an outgoing connection that lasts until the invocation ends.
import { Duplex } from "node:stream";
import { hooks } from "../../runtime/hooks.ts";
import { tooEarly } from "../../runtime/stack.ts";
import { addTimer, background, defer, pauses, removeTimer } from "../../runtime/wasi/loop.ts";
import { bufferOf } from "../buffer.ts";
import { checkConnection } from "../options.ts";
import { Channel, textOf } from "./channel.ts";

/** After its response, an invocation waits this long for the answer to a write. */
const ANSWER_MS = 20_000;
/** After received bytes, it waits this long for further bytes. The connection then counts as idle. */
const PAUSE_MS = 50;

export interface Options {
  host?: string;
  port?: number | string;
  path?: string;
  timeout?: number;
  allowHalfOpen?: boolean;
  signal?: AbortSignal;
  rejectUnauthorized?: boolean;
}

type Done = (error?: Error | null) => void;

/** The timers of sockets have negative ids, so that they differ from the app's timers. */
let lastTimer = 0;

/** Accepts the arguments `(options, listener)` and `(port, host, listener)`. TLS has further options after the host. */
export function parsed<T extends Options>(args: unknown[]): [T, (() => void) | undefined] {
  const [first, second] = args;
  const plain = typeof first === "object" ? {} : Number.isNaN(Number(first)) ? { path: first } : { port: first };
  const objects = args.filter((arg) => typeof arg === "object");
  const options = Object.assign(plain, typeof second === "string" && { host: second }, ...objects);
  return [options, args.find((arg) => typeof arg === "function") as () => void];
}

export class Socket extends Duplex {
  connecting = false;
  remoteAddress: string | undefined;
  remotePort: number | undefined;
  bytesRead = 0;
  bytesWritten = 0;
  timeout: number | undefined;
  _channel: Channel | undefined;
  _host = "localhost";
  _opened = Promise.withResolvers<Channel>();
  #hasRef = true;
  readonly #busyTimer = --lastTimer;
  readonly #idleTimer = --lastTimer;

  constructor({ allowHalfOpen = false, signal }: Options = {}) {
    super({ allowHalfOpen, signal });
  }

  get pending(): boolean {
    return this.remoteAddress === undefined;
  }

  get readyState(): string {
    return this.connecting ? "opening" : this.destroyed ? "closed" : "open";
  }

  connect(...args: unknown[]): this {
    const [options, listener] = parsed(args);
    if (listener) this.once("connect", listener);
    return this._open(options, async (channel) => (await this._connect(channel, options), ["connect", "ready"]));
  }

  /** Runs `steps`, and then emits the events that they return. */
  _open(options: Options, steps: (channel: Channel) => Promise<string[]>): this {
    if (hooks.isBuilding) throw (hooks.awaitHost?.("from a socket"), tooEarly("sockets"));
    if (this.destroyed) throw new Error("Weft's node:net cannot connect a closed socket again: create a new socket");
    const channel = (this._channel ??= new Channel());
    this.connecting = true;
    if (options.timeout) this.setTimeout(options.timeout);
    checkConnection("node:net", options);

    const succeed = (events: string[]) => {
      if (this.destroyed) return;
      this.connecting = false;
      this.remoteAddress = channel.remote && textOf(channel.remote);
      this.#noteActivity(PAUSE_MS);
      this._opened.resolve(channel);
      events.forEach((event) => this.emit(event));
      this.read(0);
    };
    steps(channel)
      .then(succeed, (error) => this.destroy(error))
      .catch(hooks.reportUncaught);
    return this;
  }

  async _connect(channel: Channel, { host, port, path }: Options): Promise<void> {
    if (path) throw new Error("an actor cannot use a Unix socket: connect over TCP");
    [this._host, this.remotePort] = [host || "localhost", Number(port)];
    if (!(this.remotePort >= 1 && this.remotePort <= 65_535)) throw new RangeError(`the port ${port} is invalid`);

    // As on Node.js, clients can add their listeners before the connection fails.
    await new Promise<void>(defer);
    if (!this.destroyed) await channel.connect(this._host, this.remotePort);
  }

  /** Keeps the invocation alive for `busyMs`, and starts the socket's timeout again. */
  #noteActivity(busyMs: number): void {
    removeTimer(this.#busyTimer);
    if (this.#hasRef && !this.destroyed) addTimer(this.#busyTimer, busyMs, () => {});
    if (busyMs === PAUSE_MS) pauses.add(this.#busyTimer);
    this.setTimeout(this.timeout ?? 0);
  }

  /** Gives up the channel, which goes on as a TLS socket. */
  _handOver(): void {
    this._channel = undefined;
    this.setTimeout(0);
    removeTimer(this.#busyTimer);
  }

  override _read(): void {
    const receive = (piece: Uint8Array | null | undefined) => {
      if (piece === undefined) return;
      this.bytesRead += piece?.length ?? 0;
      this.#noteActivity(PAUSE_MS);
      this.push(piece && bufferOf(piece));
      // As on Node.js, a socket that nobody reads still notices its end.
      if (!piece) this.read(0);
    };
    const read = this._opened.promise.then(() => (this.destroyed ? undefined : this._channel?.read()));
    read.then(receive, (error) => this.destroy(error)).catch(hooks.reportUncaught);
  }

  override _write(bytes: Uint8Array, _: unknown, done: Done): void {
    this.bytesWritten += bytes.length;
    this.#noteActivity(ANSWER_MS);
    const write = (channel: Channel) => (this.#noteActivity(ANSWER_MS), channel.write(bytes));
    // As on Node.js, a connected socket passes the bytes on before the caller can destroy it.
    const written = this.pending || !this._channel ? this._opened.promise.then(write) : write(this._channel);
    written.then(() => done(), done).catch(hooks.reportUncaught);
  }

  override _final(done: Done): void {
    this._opened.promise.then(() => (this._channel?.end(), done())).catch(hooks.reportUncaught);
  }

  override _destroy(error: Error | null, done: Done): void {
    this.connecting = false;
    [this.#busyTimer, this.#idleTimer].forEach(removeTimer);
    this._channel?.close();
    done(error);
  }

  /** On Node.js, this event says whether the socket has failed. */
  override emit(event: string | symbol, ...args: unknown[]): boolean {
    return event === "close" ? super.emit(event as string, !!this.errored) : super.emit(event, ...args);
  }

  setTimeout(ms: number, listener?: () => void): this {
    this.timeout = ms;
    removeTimer(this.#idleTimer);
    if (listener) this[ms > 0 ? "once" : "removeListener"]("timeout", listener);

    if (ms > 0 && !this.destroyed && !hooks.isBuilding) {
      background.add(this.#idleTimer);
      addTimer(this.#idleTimer, ms, () => this.emit("timeout"));
    }
    return this;
  }

  ref(): this {
    this.#hasRef = true;
    return this;
  }

  unref(): this {
    this.#hasRef = false;
    removeTimer(this.#busyTimer);
    return this;
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }

  // The host chooses these options.
  setNoDelay(): this {
    return this;
  }
  setKeepAlive(): this {
    return this;
  }
}
