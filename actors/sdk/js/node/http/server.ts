// The server of `node:http`. It opens no socket: once it listens, it gets the requests of the actor.
import { EventEmitter } from "node:events";
import { STATUS_CODES } from "unenv/node/internal/http/constants";
import { served } from "../../runtime/handler.ts";
import { hooks } from "../../runtime/hooks.ts";
import { withoutWrites } from "../../runtime/start-up.ts";
import { client, onDeparture } from "../../runtime/wasi/client.ts";
import { targetOf } from "../../runtime/wasi/common.ts";
import { WORK_MS_MAX, whenQuiet } from "../../runtime/wasi/loop.ts";
import { STATE } from "../../runtime/web/idl.ts";
import { type Request as OwnRequest, incomingContent } from "../../runtime/web/request.ts";
import { Response as Own, forbidsBody } from "../../runtime/web/response.ts";
import { refuse, warnOfIgnored } from "../options.ts";
import { IncomingMessage, Socket } from "./incoming.ts";
import { type Body, type HeaderValue, OutgoingMessage, coded } from "./outgoing.ts";

/** A request that repeats the start-up waits for its timers that are due within this time. */
const SETTLING_MS = 10;
const FIRST_FREE_PORT = 49_152;
/** The status of a response that nobody receives, as in the logs of nginx. */
const CLIENT_HAS_LEFT = 499;
/** The limits that an app can set as options or as properties of its server. */
const LIMITS = "headersTimeout maxConnections maxHeadersCount maxHeaderSize requestTimeout timeout";
const BY_HOST = "the host reads the requests: use the actor's `limits`";

/** The package @hono/node-server replaces the global. */
const OwnResponse = Own as unknown as typeof Response;

const listening = new Map<number, Server>();
const firstListener = Promise.withResolvers<void>();
let settled: Promise<void> | undefined;

export class ServerResponse extends OutgoingMessage {
  statusCode = 200;
  statusMessage: string | undefined;
  #status = 200;
  #timer: ReturnType<typeof setTimeout> | undefined;
  readonly #isHead: boolean;
  readonly #answer: ((response: Response) => void) | undefined;

  constructor(
    public req: IncomingMessage,
    answer?: (response: Response) => void,
  ) {
    super(req.socket);
    this.#isHead = req.method === "HEAD";
    this.#answer = answer;
    this.socket.setTimeout = (ms, callback) => this.setTimeout(ms, callback).socket;
  }

  writeHead(status: number, ...rest: unknown[]): this {
    this._checkUnsent("write");
    if (!(status >= 200 && status < 600))
      throw coded("ERR_HTTP_INVALID_STATUS_CODE", new RangeError(`Invalid status code: ${status}`));
    const headers = rest.find((arg) => typeof arg === "object") ?? {};
    const list = !Array.isArray(headers)
      ? Object.entries(headers).flat()
      : Array.isArray(headers[0])
        ? headers.flat()
        : headers;
    this.setHeaders(list.flatMap((name, at): [string, HeaderValue][] => (at % 2 ? [] : [[name, list[at + 1]]])));
    this.statusCode = this.#status = status | 0;
    this.statusMessage =
      typeof rest[0] === "string" ? rest[0] : (this.statusMessage ?? Reflect.get(STATUS_CODES, status));
    this._header = `HTTP/1.1 ${status} ${this.statusMessage}`;
    return this;
  }

  _implicitHeader(): void {
    this.writeHead(this.statusCode);
  }

  protected _dispatch(headers: [string, string][], body: Body): boolean {
    const hasBody = !this.#isHead && !forbidsBody(this.#status);
    this.#answer?.(
      new OwnResponse(hasBody ? body : null, { status: this.#status, headers, encodeBody: "manual" } as ResponseInit),
    );
    return hasBody;
  }

  /** The host has answered `Expect` already, and hints are optional. */
  writeContinue(): void {}
  writeEarlyHints(_: object, callback?: () => void): void {
    callback?.();
  }

  setTimeout(ms: number, callback?: () => void): this {
    if (callback) this.once("timeout", callback);
    clearTimeout(this.#timer);
    this.#timer =
      ms > 0
        ? setTimeout(() => this.headersSent || +this.req.emit("timeout") + +this.emit("timeout") || this.destroy(), ms)
        : undefined;
    return this.once("close", () => clearTimeout(this.#timer));
  }
}

export class Server extends EventEmitter {
  #port: number | undefined;

  constructor(...args: unknown[]) {
    super();
    refuse("node:http", args[0], "IncomingMessage ServerResponse", "it always creates its own messages");
    warnOfIgnored("node:http", args[0], `${LIMITS} insecureHTTPParser`, BY_HOST);

    const listener = args.at(-1);
    if (typeof listener === "function") this.on("request", listener as () => void);
  }

  get listening(): boolean {
    return this.#port !== undefined;
  }

  listen(...args: unknown[]): this {
    const port = Number(Object(args[0]).port ?? args[0]) || FIRST_FREE_PORT + listening.size;
    if (listening.has(port)) throw coded("EADDRINUSE", new Error(`another server listens on the port ${port}`));
    listening.set((this.#port = port), this);
    if (typeof args.at(-1) === "function") this.once("listening", args.at(-1) as () => void);
    queueMicrotask(() => {
      firstListener.resolve();
      this.emit("listening");
      warnOfIgnored("node:http", this, LIMITS, BY_HOST);
    });
    return this;
  }

  address(): { address: string; family: string; port: number } | null {
    return this.#port === undefined ? null : { address: "127.0.0.1", family: "IPv4", port: this.#port };
  }

  close(callback?: () => void): this {
    listening.delete(this.#port ?? 0);
    this.#port = undefined;
    queueMicrotask(() => (this.emit("close"), callback?.()));
    return this;
  }

  // The host owns the connections and their timeouts.
  closeAllConnections(): void {}
  closeIdleConnections(): void {}
  setTimeout(timeout: number): this {
    warnOfIgnored("node:http", { timeout }, "timeout", BY_HOST);
    return this;
  }
  ref(): this {
    return this;
  }
  unref(): this {
    return this;
  }
}

function messageOf(request: Request): IncomingMessage {
  const [{ method, headers }, state] = [request, (request as unknown as OwnRequest)[STATE]];
  // Unlike a request of the web, a message has the URL as the client sent it, and can have a body with any method.
  const { url } = state.packed ?? (state.incoming ? targetOf(state.incoming) : request);
  if (state.incoming) state.content ??= incomingContent(state);
  const socket = new Socket();
  socket.encrypted = url.startsWith("https:") || undefined;
  const message = Object.assign(new IncomingMessage(socket, request), { method, url: url.slice(url.indexOf("/", 8)) });
  message.headers.host ??= new URL(url).host;
  // The host has appended the address of its peer, which a server on Node.js would learn from its socket.
  const addresses = headers.get("x-forwarded-for")?.split(/\s*,\s*/) ?? [];
  socket.remoteAddress = addresses.pop();
  if (addresses.length > 0) message.headers["x-forwarded-for"] = addresses.join(", ");
  else delete message.headers["x-forwarded-for"];
  return message;
}

/** Parsers read a body only if a header announces it, but the host does not pass `transfer-encoding` on. */
async function announceBody(message: IncomingMessage): Promise<void> {
  const first = await message._next();
  if (!first) return;
  message.headers["transfer-encoding"] = "chunked";
  message.push(first);
}

function onlyPort(): number {
  const ports = [...listening.keys()];
  if (ports.length > 1)
    throw new Error(
      `the code listens on the ports ${ports.join(" and ")}, but an actor has one server: make each server an actor`,
    );
  return ports[0];
}

const untilListening = (): Promise<void> => Promise.race([firstListener.promise, whenQuiet(WORK_MS_MAX)]);

/** Many apps connect to their database after `listen`, and on Node.js that is long done when a request arrives. */
async function settle(): Promise<void> {
  if (listening.size === 0) await untilListening();
  await whenQuiet(SETTLING_MS);
}

/** Passes a request to the server on `port`, or else to the only server. */
export async function respond(request: Request, port?: number): Promise<Response> {
  // A Worker's handler may be writing while it waits for its server.
  if (hooks.resume) await (settled ??= port ? settle() : withoutWrites(settle));
  else if (listening.size === 0) await untilListening();

  const server = listening.get(port ?? onlyPort());
  if (!server)
    throw new Error(
      port
        ? `no server listens on the port ${port}`
        : "no server listens, and the actor has no `export default { fetch }`",
    );
  const message = messageOf(request);
  if (!message.headers["content-length"]) await announceBody(message);
  return new Promise((resolve, reject) => {
    const response = new ServerResponse(message, resolve);
    response.once("finish", () => response.destroy());
    const closed = new Promise((close) => response.once("close", close)).then(async () => {
      if (!response.finished) {
        if (client.hasLeft) resolve(new OwnResponse(null, { status: CLIENT_HAS_LEFT }));
        else reject(new Error("the response was destroyed before its end"));
        message.destroy();
      } else if (message.readableFlowing === null) message.resume();
      // The listeners of both streams may still start work.
      await whenQuiet(0);
    });
    // The callbacks of `nextTick` then run before the handler's promise jobs, as on Node.js.
    process.nextTick(() => {
      server.emit("request", message, response);
      hooks.context?.waitUntil(closed);
      onDeparture(() => response.finished || (response.destroy(), message.socket.destroy()));
    });
  });
}

const ofServer = { fetch: (request: unknown) => respond(request as Request) };
served.app ??= ofServer;
hooks.finishers.push(() => {
  if (served.app === ofServer) onlyPort();
  if ([...listening.values()].some((server) => server.listenerCount("upgrade") > 0))
    console.warn("warning: nothing calls the server's listener for `upgrade`: accept WebSockets with @weft/sdk/push");
});
