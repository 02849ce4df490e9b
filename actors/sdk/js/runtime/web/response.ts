// `Response`, as the Fetch standard defines it for a runtime without an origin.
import { Content, includeBody } from "./body.ts";
import { COMMON_VALUES, Headers, add, copyOf } from "./headers.ts";
import { INTERNAL, STATE, dictionary, expose, requireArguments } from "./idl.ts";

export const REDIRECTS = [301, 302, 303, 307, 308];

export const forbidsBody = (status: number): boolean => status === 204 || status === 205 || status === 304;

export interface ResponseState {
  status: number;
  statusText: string;
  headers: Headers;
  content: Content | null;
  type: ResponseType;
  url: string;
  redirected: boolean;
  /** The options of the constructor, in which a Worker can set `encodeBody`. */
  init?: ResponseInit;
}

export function withState(state: ResponseState): Response {
  const response = new Response(INTERNAL);
  response[STATE] = state;
  return response;
}

function stateOf(body: unknown, init?: ResponseInit, type?: string): ResponseState {
  const { headers: ownHeaders, status: ownStatus, statusText = "" } = dictionary(init);
  const status = ownStatus === undefined ? 200 : ownStatus & 0xffff;
  if (status < 200 || status > 599) throw new RangeError(`the status must be from 200 to 599, but is ${ownStatus}`);
  if (statusText !== "" && /[^\t -~\x80-\xff]/.test(statusText))
    throw new TypeError("statusText has an invalid character");
  const headers = new Headers(ownHeaders);
  if (type !== undefined && !headers[STATE].names.includes("content-type")) add(headers[STATE], "content-type", type);
  let content = null;
  if (body !== undefined && body !== null) {
    if (!forbidsBody(status)) content = Content.of(body, headers);
    else if (body !== "") throw new TypeError(`a response with the status ${status} cannot have a body`);
  }
  return { status, statusText: `${statusText}`, headers, content, type: "default", url: "", redirected: false, init };
}

/** The key of a response with the status 200, a text and a common type, until code first uses any of its members. */
export const PLAIN: unique symbol = Symbol("plain");

/** Returns the content type of these options, if that is common and they say nothing else. */
function onlyType(init: ResponseInit | null): string | undefined {
  const headers = init?.headers as Record<string, string> | undefined;
  const type = headers?.["Content-Type"] ?? headers?.["content-type"];
  if (typeof type !== "string" || !COMMON_VALUES[type] || init?.statusText !== undefined) return undefined;
  return (init?.status === undefined || init.status === 200) && Object.keys(headers!).length === 1 ? type : undefined;
}

export class Response {
  declare [PLAIN]: { text: string; type: string; state?: ResponseState } | undefined;
  declare [STATE]: ResponseState;

  constructor(body?: unknown, init?: ResponseInit) {
    const type = typeof body === "string" && (init === undefined ? "text/plain;charset=UTF-8" : onlyType(init));
    if (type) this[PLAIN] = { text: body, type };
    else if (body !== INTERNAL) this[STATE] = stateOf(body, init);
  }

  static error(): Response {
    const state = stateOf(null);
    state.headers[STATE].isImmutable = true;
    return withState({ ...state, status: 0, type: "error" });
  }

  static json(value: unknown, init?: ResponseInit): Response {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError("the value cannot be written as JSON");
    return withState(stateOf(text, init, "application/json"));
  }

  static redirect(url: string | URL, status = 302): Response {
    requireArguments(arguments.length, 1, "redirect");
    const { href } = globalThis.location ? new URL(url, location.href) : new URL(url);
    if (!REDIRECTS.includes(status & 0xffff)) throw new RangeError(`${status} is not the status of a redirect`);
    // The standard makes these headers immutable, but here an app may change them.
    return withState(stateOf(null, { status, headers: { location: href } }));
  }

  get status(): number {
    return this[STATE].status;
  }
  get statusText(): string {
    return this[STATE].statusText;
  }
  get ok(): boolean {
    return this[STATE].status >= 200 && this[STATE].status < 300;
  }
  get headers(): Headers {
    return this[STATE].headers;
  }
  get type(): ResponseType {
    return this[STATE].type;
  }
  get url(): string {
    return this[STATE].url;
  }
  get redirected(): boolean {
    return this[STATE].redirected;
  }

  clone(): Response {
    const state = this[STATE];
    return withState({ ...state, content: state.content?.clone() ?? null, headers: copyOf(state.headers) });
  }
}

Object.defineProperty(Response.prototype, STATE, {
  get(this: Response) {
    const plain = this[PLAIN];
    return plain && (plain.state ??= stateOf(plain.text, undefined, plain.type));
  },
  set(this: Response, state: ResponseState) {
    Object.defineProperty(this, STATE, { value: state });
  },
});
includeBody(Response);
expose("Response", Response);
