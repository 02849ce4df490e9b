// The client of `node:http` and `node:https`, over `fetch`.
import { EventEmitter } from "node:events";
import type { RequestOptions } from "node:https";
import { urlToHttpOptions } from "node:url";
import { background } from "../../runtime/wasi/loop.ts";
import { fetchThrough } from "../../runtime/web/fetch.ts";
import { Buffer } from "../buffer.ts";
import { checkConnection, warnOfIgnored } from "../options.ts";
import { IncomingMessage } from "./incoming.ts";
import { type Body, type HeaderValue, OutgoingMessage, coded } from "./outgoing.ts";

/** The host opens and verifies connections, so these options cannot have their effect. */
const UNSUPPORTED = ["ca", "cert", "checkServerIdentity", "createConnection", "key", "lookup", "pfx", "socketPath"];
const IGNORED = "crl insecureHTTPParser maxHeaderSize maxSockets maxTotalSockets minVersion secureContext servername";

const CODES: Record<string, string | undefined> = {
  "DNS-error": "ENOTFOUND",
  "DNS-timeout": "EAI_AGAIN",
  "HTTP-response-incomplete": "ECONNRESET",
  "connection-refused": "ECONNREFUSED",
  "connection-terminated": "ECONNRESET",
  "connection-timeout": "ETIMEDOUT",
};

/** The host keeps the pool of connections, so an agent only carries options. */
export class Agent extends EventEmitter {
  constructor(public options: object = {}) {
    super();
  }
  destroy(): void {}
}

export class ClientRequest extends OutgoingMessage {
  readonly method: string;
  readonly path: string;
  readonly #origin: string;
  readonly #aborting = new AbortController();
  #hasResponse = false;
  #timeoutMs = 0;
  #timer: number | undefined;

  constructor(options: RequestOptions, callback?: () => void) {
    super();
    const { agent, auth, headers, port, protocol, signal, timeout } = options;
    const refused = UNSUPPORTED.find((name) => [options, agent, Object(agent).options].some((given) => given?.[name]));
    if (refused)
      throw new TypeError(
        `Weft's node:http does not support the option ${refused}, because the host opens the connections`,
      );
    for (const given of [options, Object(agent).options]) {
      checkConnection("node:http", given);
      warnOfIgnored("node:http", given, IGNORED, "the host opens the connections");
    }

    const host = options.hostname || options.host || "localhost";
    this.#origin = new URL(
      `${protocol}//${/^[^[]*:.*:/.test(host) ? `[${host}]` : host}${port ? `:${port}` : ""}`,
    ).origin;
    this.method = options.method?.toUpperCase() ?? "GET";
    this.path = (options.path ?? "").replace(/^\/?/, "/");
    if (/^[^?]*\/(\.|%2e){1,2}([/?]|$)/i.test(this.path))
      throw new TypeError("Weft's node:http cannot send a path with `.` or `..`");
    this.socket.setTimeout = (ms, action) => this.setTimeout(ms, action).socket;
    if (auth) this.setHeader("authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
    this.setHeaders(Object.entries(headers ?? {}) as [string, HeaderValue][]);
    if (callback) this.once("response", callback);
    if (timeout) this.setTimeout(timeout);
    if (signal?.aborted) this.destroy(signal.reason);
    signal?.addEventListener("abort", () => this.destroy(signal.reason));
    queueMicrotask(() => this.emit("socket", this.socket));
  }

  _implicitHeader(): void {
    this._header = `${this.method} ${this.path} HTTP/1.1`;
  }

  protected _dispatch(headers: [string, string][], given: Body): boolean {
    const { method } = this;
    const isEmpty =
      given instanceof Uint8Array
        ? given.length === 0
        : /^(GET|HEAD)$/.test(method) && !Number(this.getHeader("content-length"));
    const init = {
      method,
      headers,
      body: isEmpty ? null : given,
      redirect: "manual",
      signal: this.#aborting.signal,
    } as const;
    const url = new URL(this.#origin + this.path);
    if (`${this.getHeader("host") ?? url.host}`.replace(/:(80|443)$/, "") !== url.host.replace(/:(80|443)$/, ""))
      console.warn(`a request to ${url.host} does not get its own header Host, because the host sets that header`);
    fetchThrough((send) => send(), [url, init], false).then(
      (response) => this.#receive(response as unknown as Response),
      (error: Error) =>
        this.destroy(
          error instanceof TypeError ? coded(CODES[Object(error.cause).code] ?? "ERR_FAILED", error) : error,
        ),
    );
    return !isEmpty;
  }

  #receive(response: Response): void {
    this.#hasResponse = true;
    this.socket.on("progress", () => this.setTimeout(this.#timeoutMs)).emit("progress");
    const message = new IncomingMessage(this.socket, response).once("close", () => this.destroy());
    Object.assign(message, { req: this, statusCode: response.status, statusMessage: response.statusText });
    if (!this.emit("response", message)) message.resume();
  }

  /** The time starts again with each part of the response. */
  setTimeout(ms: number, callback?: () => void): this {
    clearTimeout(this.#timer);
    this.#timeoutMs = ms;
    if (ms > 0 && !this.destroyed) background.add((this.#timer = Number(setTimeout(() => this.emit("timeout"), ms))));
    return callback ? this.once("timeout", callback) : this;
  }

  override destroy(error?: Error): this {
    if (this.destroyed) return this;
    clearTimeout(this.#timer);
    this.#aborting.abort(error);
    if (error || !this.#hasResponse)
      queueMicrotask(() => this.emit("error", error ?? coded("ECONNRESET", new Error("socket hang up"))));
    return super.destroy(error);
  }

  abort(): void {
    this.destroy();
  }
  setNoDelay(): void {}
  setSocketKeepAlive(): void {}
}

/** Returns the members that `node:http` and `node:https` share. */
export function clientFor(protocol: string): object {
  function request(...args: unknown[]): ClientRequest {
    const callback = typeof args.at(-1) === "function" ? (args.pop() as () => void) : undefined;
    const parts = args.map((arg) =>
      typeof arg === "string" || arg instanceof URL ? urlToHttpOptions(new URL(arg) as never) : arg,
    );
    const options: RequestOptions = Object.assign({}, ...parts);
    return new ClientRequest({ ...options, protocol: options.protocol ?? protocol }, callback);
  }
  return { Agent, globalAgent: new Agent(), request, get: (...args: unknown[]) => request(...args).end() };
}
