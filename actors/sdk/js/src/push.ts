// Accepts WebSockets and event streams on a route with `push`. The host holds the connection, and delivers the
// messages that any actor of the app publishes to the subjects that the connection follows.
import { type Data, checkOptions, toBytes, toText } from "./host.ts";

const EVENTS = "application/websocket-events";

export interface FollowOptions {
  /** With `grip`, the subject's messages are GRIP items, such as the results of `event` and `closing`. */
  format?: "grip";
}

export interface EventFields {
  /** The type for `addEventListener`. The default is `message`. */
  event?: string;
  /** The value that the browser sends as `Last-Event-ID` when it connects again. */
  id?: string | number;
}

function checked(subject: string): string {
  // A comma or a semicolon in a user's input would add subjects or options to the header.
  if (subject.length > 255 || !subject.split(".").every((part) => /^[!-~]+$/.test(part) && !/[*>,;]/.test(part))) {
    throw new TypeError("a subject has up to 255 printable ASCII characters, without empty parts or any of * > , ;");
  }
  return subject;
}

function checkRoute(request: Request): void {
  if (!request.headers.has("grip-sig")) throw new Error("the route of this request needs `push: true` in the manifest");
}

function eventText(data: string, { event, id }: EventFields): string {
  if (/[\r\n]/.test(`${event}${id}`)) throw new TypeError("the type and the id of an event must be single lines");
  const fields = (event === undefined ? "" : `event: ${event}\n`) + (id === undefined ? "" : `id: ${id}\n`);
  return `${fields}data: ${data.replace(/\r\n|\r|\n/g, "\ndata: ")}\n\n`;
}

/** Returns the response that begins an event stream. The events in `first` are sent before any published message. */
export function eventStream(
  request: Request,
  subjects: string | readonly string[],
  options: FollowOptions & { first?: readonly (EventFields & { data: string })[] } = {},
): Response {
  checkOptions(options, ["format", "first"]);
  checkRoute(request);
  const channels = [subjects].flat().map((one) => checked(one) + (options.format ? "; format=grip" : ""));
  const headers = { "content-type": "text/event-stream", "grip-hold": "stream", "grip-channel": channels.join(", ") };
  // Some browsers and proxies report a stream as open only after its first byte.
  const first = (options.first ?? []).map((one) => eventText(one.data, one));
  return new Response(`:\n${first.join("")}`, { headers });
}

/** Returns a GRIP item to publish. Event streams get an event with these fields, and WebSockets get only `data`. */
export function event(data: string, fields: EventFields = {}): string {
  checkOptions(fields, ["event", "id"]);
  const formats = {
    "http-stream": { content: eventText(data, fields) },
    "ws-message": { content: data },
    "http-response": { body: data },
  };
  return JSON.stringify({ formats });
}

/** Returns a GRIP item that closes all connections which follow the subject that it is published to. */
export function closing(code = 1000, reason = ""): string {
  const close = { action: "close", code, reason };
  return JSON.stringify({ formats: { "http-stream": close, "ws-message": close, "http-response": close } });
}

/** A WebSocket during one invocation. What its methods do takes effect when the handler returns. */
export interface Socket<State> {
  /** Identifies the connection on all hosts. */
  readonly id: string;
  /** A small JSON value that the host keeps until the next invocation of this connection. */
  state: State | undefined;
  /** The subprotocol with which `open` answers. It must be one that the client has offered. */
  protocol?: string;
  /** Sends a string as a text message, and bytes as a binary message. */
  send(data: Data): void;
  subscribe(subject: string, options?: FollowOptions): void;
  unsubscribe(subject: string): void;
  close(code?: number, reason?: string): void;
}

export interface Handlers<State> {
  /** To reject the connection, return a `Response` with a status such as 401. */
  open?(socket: Socket<State>): unknown;
  message?(socket: Socket<State>, data: string | Uint8Array): unknown;
  /** `code` is 1005 if the close frame had no code, and 1006 if the connection broke. */
  close?(socket: Socket<State>, code: number, reason: string): unknown;
}

/** Handles one event of a WebSocket. The host sends each event as a POST request to the WebSocket's URL. */
export async function webSocket<State = unknown>(request: Request, handlers: Handlers<State>): Promise<Response> {
  checkOptions(handlers, ["open", "message", "close"]);
  checkRoute(request);
  if (request.headers.get("content-type") !== EVENTS) return new Response("Open a WebSocket here.\n", { status: 426 });
  const parts: Uint8Array[] = [];
  const add = (kind: string, prefix: Data, data: Data): void => {
    const [head, content] = [toBytes(prefix), toBytes(data).slice()];
    parts.push(toBytes(`${kind} ${(head.length + content.length).toString(16)}\r\n`), head, content, toBytes("\r\n"));
  };
  const control = (message: object): void => add("TEXT", "c:", JSON.stringify(message));
  const stored = request.headers.get("meta-state");
  const socket: Socket<State> = {
    id: request.headers.get("connection-id") ?? "",
    state: stored ? (JSON.parse(stored) as State) : undefined,
    send: (data) => add(typeof data === "string" ? "TEXT" : "BINARY", "m:", data),
    subscribe: (subject, options) => control({ type: "subscribe", channel: checked(subject), format: options?.format }),
    unsubscribe: (subject) => control({ type: "unsubscribe", channel: subject }),
    close: (code = 1000, reason = "") => add("CLOSE", Uint8Array.of(code >> 8, code), reason),
  };

  const body = new Uint8Array(await request.arrayBuffer());
  const lineEnd = body.indexOf(13);
  const [[kind], content] = [toText(body.subarray(0, lineEnd)).split(" "), body.slice(lineEnd + 2, -2)];
  if (kind === "OPEN") {
    parts.push(toBytes("OPEN\r\n"));
    const rejection = await handlers.open?.(socket);
    if (rejection instanceof Response) return rejection;
  } else if (kind === "TEXT" || kind === "BINARY") {
    await handlers.message?.(socket, kind === "TEXT" ? toText(content) : content);
  } else {
    const code = kind === "DISCONNECT" ? 1006 : content.length ? new DataView(content.buffer).getUint16(0) : 1005;
    await handlers.close?.(socket, code, content.length > 2 ? toText(content.subarray(2)) : "");
  }

  const escaped = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const headers = {
    "content-type": EVENTS,
    "sec-websocket-extensions": "grip",
    "set-meta-state": (JSON.stringify(socket.state) ?? "").replace(/[^ -~]/g, escaped),
    ...(socket.protocol && { "sec-websocket-protocol": socket.protocol }),
  };
  const events = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  parts.reduce((at, part) => (events.set(part, at), at + part.length), 0);
  return new Response(events.length ? events : null, { headers });
}
