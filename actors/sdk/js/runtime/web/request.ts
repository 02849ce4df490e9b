// `Request`, as the Fetch standard defines it for a runtime without an origin.
import { hooks } from "../hooks.ts";
import { IncomingBody } from "../wasi/bodies.ts";
import { targetOf } from "../wasi/common.ts";
import { handleIn, wasi } from "../wasi/core.ts";
import { authorityOf, takeHeaders } from "../wasi/heads.ts";
import { type Packed, packedBody, packedHeaders, unpack } from "../wasi/packed.ts";
import { AbortSignal, signalOfClient } from "./abort.ts";
import { Content, includeBody } from "./body.ts";
import { Headers, TOKEN, add, announcedLength, copyOf, received } from "./headers.ts";
import { INTERNAL, STATE, dictionary, expose, requireArguments } from "./idl.ts";

/** The options that matter only in browsers, with their defaults. A request keeps them for code that reads them. */
const OF_BROWSERS = {
  cache: "default",
  credentials: "same-origin",
  integrity: "",
  keepalive: false,
  mode: "cors",
  referrer: "about:client",
  referrerPolicy: "",
};

interface RequestState {
  method: string;
  url: string;
  /** The handle of the incoming request, whose headers are read when the app first uses them. */
  incoming: number;
  /** Set if the host has packed that request. */
  packed: (Packed & { url: string }) | undefined;
  headers: Headers | undefined;
  content: Content | null;
  redirect: string;
  /** The signal of the options, or of the client. */
  followed: AbortSignal | undefined;
  signal: AbortSignal | undefined;
  options: Record<string, unknown>;
}

/** The URL of the request that the actor is handling. Relative URLs are resolved against it. */
let base: string | undefined;

function parsed(input: unknown): string {
  const text = `${input}`;
  let url: URL;
  try {
    url = base === undefined ? new URL(text) : new URL(text, base);
  } catch {
    throw new TypeError(`Invalid URL: ${text}`);
  }
  if (url.username || url.password)
    throw new TypeError("the URL of a request cannot have credentials: set the header authorization");
  return url.href;
}

function methodFrom(given: unknown): string {
  const method = `${given}`;
  if (!TOKEN.test(method)) throw new TypeError(`${JSON.stringify(method)} is not a valid method`);
  // The standard leaves `patch` as it is, which no server understands.
  return /^(delete|get|head|options|patch|post|put)$/i.test(method) ? method.toUpperCase() : method;
}

export function headersOf(state: RequestState): Headers {
  if (state.headers) return state.headers;
  const { packed, incoming } = state;
  const headers = received(packed ? packedHeaders(packed) : takeHeaders(wasi.incomingRequest$headers(incoming)));
  // WASI carries this header as the authority.
  if (!headers[STATE].names.includes("host"))
    add(headers[STATE], "host", packed ? packed.url.split("/", 3)[2] : authorityOf(incoming));
  return (state.headers = headers);
}

const followedBy = (state: RequestState): AbortSignal | undefined =>
  state.incoming ? (state.followed ??= signalOfClient()) : state.followed;

export class Request {
  declare [STATE]: RequestState;

  constructor(input: unknown, given?: RequestInit) {
    if (input === INTERNAL) return;
    requireArguments(arguments.length, 1, "Request");
    const init = dictionary(given);
    const from = input instanceof Request ? input[STATE] : undefined;
    const {
      body,
      headers: ownHeaders,
      method: ownMethod,
      redirect = from?.redirect ?? "follow",
      signal = from && followedBy(from),
    } = init;
    const url = from?.url ?? parsed(input);
    const method = ownMethod === undefined ? (from?.method ?? "GET") : methodFrom(ownMethod);
    if (!["follow", "manual", "error"].includes(redirect))
      throw new TypeError("redirect must be follow, manual or error");
    if (signal !== undefined && signal !== null && !(signal instanceof AbortSignal))
      throw new TypeError("signal must be an AbortSignal");
    const headers = new Headers(ownHeaders === undefined ? from && headersOf(from) : ownHeaders);
    const hasOwnBody = body !== undefined && body !== null;
    if ((hasOwnBody || from?.content) && (method === "GET" || method === "HEAD"))
      throw new TypeError(`a ${method} request cannot have a body`);
    let options: Record<string, unknown> = from?.options ?? OF_BROWSERS;
    for (const name in OF_BROWSERS) {
      const value = init[name as keyof RequestInit];
      if (value !== undefined) options = { ...options, [name]: value };
    }
    const content = hasOwnBody ? Content.of(body, headers) : from?.content ? new Content(from.content.move()) : null;
    this[STATE] = {
      method,
      url,
      incoming: 0,
      packed: undefined,
      headers,
      content,
      redirect,
      followed: signal ?? undefined,
      signal: undefined,
      options,
    };
  }

  get method(): string {
    return this[STATE].method;
  }
  get url(): string {
    return this[STATE].url;
  }
  get headers(): Headers {
    return headersOf(this[STATE]);
  }
  get redirect(): string {
    return this[STATE].redirect;
  }
  get destination(): string {
    return "";
  }
  get duplex(): string {
    return "half";
  }

  get signal(): AbortSignal {
    const state = this[STATE];
    const followed = followedBy(state);
    return (state.signal ??= AbortSignal.any(followed ? [followed] : []));
  }

  clone(): Request {
    const state = this[STATE];
    return withState({
      ...state,
      content: state.content?.clone() ?? null,
      headers: copyOf(headersOf(state)),
      signal: undefined,
    });
  }
}

for (const name in OF_BROWSERS) {
  Object.defineProperty(Request.prototype, name, {
    configurable: true,
    get(this: Request) {
      return this[STATE].options[name];
    },
  });
}
includeBody(Request);
expose("Request", Request);

function withState(state: RequestState): Request {
  const request = new Request(INTERNAL);
  request[STATE] = state;
  return request;
}

/** Matches the usual URLs, which the parser would not change. */
const NORMAL_URL =
  /^https?:\/\/(?:[a-z][a-z\d-]*(?:\.[a-z][a-z\d-]*)*|127\.0\.0\.1)(?::(?!80\/|443\/)[1-9]\d{0,3}|:[1-5]\d{4})?(?:\/(?!\.)[\w.~-]*)+(?:\?[\w.~%&=+,/:-]*)?$/;

export function incomingContent(state: RequestState): Content {
  const body = state.packed && packedBody(state.packed);
  if (body) return new Content(body);
  const open = () => handleIn(wasi.incomingRequest$consume(state.incoming));
  return new Content(new IncomingBody(open, () => announcedLength(headersOf(state))));
}

/** Returns the request of a handle from the host. If the host has packed it, `at` and `len` describe those bytes. */
export function incomingRequest(handle: number, at: number, len: number): Request {
  const packed = len > 0 ? unpack(at, len) : undefined;
  const { method, url } = packed ?? targetOf(handle);
  const state: RequestState = {
    method,
    url: NORMAL_URL.test(url) ? url : new URL(url).href,
    incoming: handle,
    packed,
    headers: undefined,
    content: null,
    redirect: "follow",
    followed: undefined,
    signal: undefined,
    options: OF_BROWSERS,
  };
  if (method !== "GET" && method !== "HEAD") state.content = incomingContent(state);
  if (!hooks.isBuilding) base = state.url;
  const request = Object.create(Request.prototype);
  request[STATE] = state;
  return request;
}

Object.defineProperty(globalThis, "location", {
  configurable: true,
  get: () => (base === undefined ? undefined : new URL(base)),
  set: (value) => Object.defineProperty(globalThis, "location", { value, writable: true }),
});
