// `Headers`, as the Fetch standard defines it. As on other servers, no header is forbidden.
import { define } from "../hooks.ts";
import type { HeaderList } from "../wasi/heads.ts";
import { STATE, expose, requireArguments } from "./idl.ts";

export const TOKEN = /^[!#$%&'*+.^_`|~\w-]+$/;
const IRREGULAR_VALUE = /^[\t ]|[\t ]$|[\0\n\r\u0100-\uffff]/;

/** Each name is in lower case. Only `set-cookie` can occur more than once, because other values are joined. */
interface HeadersState {
  names: string[];
  values: string[];
  isImmutable: boolean;
  /** The entries in the order of iteration, unless the headers have changed since. */
  sorted: [string, string][] | undefined;
}

const setOf = (texts: string[]): Record<string, true | undefined> =>
  Object.setPrototypeOf(Object.fromEntries(texts.map((text) => [text, true])), null);

/** Most responses have these texts. A look-up is much faster than a regular expression. */
export const COMMON_VALUES = setOf([
  "text/plain;charset=UTF-8",
  "application/json",
  "text/html; charset=UTF-8",
  "text/plain; charset=UTF-8",
]);

function nameOf(given: unknown): string {
  const name = `${given}`;
  if (name === "content-type" || name === "Content-Type") return "content-type";
  if (!TOKEN.test(name)) throw new TypeError(`${JSON.stringify(name)} is not a valid name of a header`);
  return name.toLowerCase();
}

function valueOf(given: unknown): string {
  const value = `${given}`;
  if (COMMON_VALUES[value] || !IRREGULAR_VALUE.test(value)) return value;
  const trimmed = value.replace(/^[\t\n\r ]+/, "").replace(/(?<![\t\n\r ])[\t\n\r ]+$/, "");
  // The value stays out of the message, because it may be a secret.
  if (/[\0\n\r]/.test(trimmed)) throw new TypeError("the value of a header cannot contain a line break or a NUL");
  if (/[\u0100-\uffff]/.test(trimmed))
    throw new TypeError("the value of a header must be Latin-1: use encodeURIComponent");
  return trimmed;
}

/** Adds a valid header. */
export function add({ names, values }: HeadersState, name: string, value: string): void {
  const at = name === "set-cookie" ? -1 : names.indexOf(name);
  if (at >= 0) values[at] += (name === "cookie" ? "; " : ", ") + value;
  else {
    names.push(name);
    values.push(value);
  }
}

/** Removes the headers called `name` from the position `from` on. */
export function remove({ names, values }: HeadersState, name: string, from = 0): void {
  for (let at = names.indexOf(name, from); at >= 0; at = names.indexOf(name, at)) {
    names.splice(at, 1);
    values.splice(at, 1);
  }
}

function changed(headers: Headers): HeadersState {
  const state = headers[STATE];
  if (state.isImmutable) throw new TypeError("these headers are immutable: change a copy from `new Headers(headers)`");
  state.sorted = undefined;
  return state;
}

function fill(state: HeadersState, init: unknown): void {
  if (typeof init !== "object" || init === null) throw new TypeError("headers must be an object, or a list of pairs");
  const iterate = (init as Iterable<unknown>)[Symbol.iterator];
  if (iterate === undefined || iterate === null) {
    const names = Object.keys(init as object);
    for (let at = 0; at < names.length; at++) {
      add(state, nameOf(names[at]), valueOf((init as Record<string, unknown>)[names[at]]));
    }
  } else if (iterate === entries && init instanceof Headers) {
    state.names = init[STATE].names.slice();
    state.values = init[STATE].values.slice();
  } else {
    for (const entry of init as Iterable<Iterable<unknown>>) {
      const pair = Object(entry) === entry ? [...entry] : [];
      if (pair.length !== 2) throw new TypeError("each header in a list must be a pair of a name and a value");
      add(state, nameOf(pair[0]), valueOf(pair[1]));
    }
  }
}

/** Yields the entries in the order of their names. Changes during the iteration are seen. */
function* iterate<T>(state: HeadersState, part: (entry: [string, string]) => T): Generator<T> {
  for (let at = 0; at < state.names.length; at++) {
    state.sorted ??= state.names
      .map((name, index): [string, string] => [name, state.values[index]])
      .sort((a, b) => (a[0] < b[0] ? -1 : +(a[0] > b[0])));
    yield part(state.sorted[at]);
  }
}

export class Headers {
  declare [STATE]: HeadersState;
  declare [Symbol.iterator]: () => Generator<[string, string]>;

  constructor(init?: unknown) {
    const state = (this[STATE] = { names: [], values: [], isImmutable: false, sorted: undefined });
    if (init !== undefined) fill(state, init);
  }

  append(name: string, value: string): void {
    if (value === undefined) requireArguments(arguments.length, 2, "append");
    add(changed(this), nameOf(name), valueOf(value));
  }

  delete(name: string): void {
    remove(changed(this), nameOf(name));
  }

  get(name: string): string | null {
    const { names, values } = this[STATE];
    const own = nameOf(name);
    const at = names.indexOf(own);
    return at < 0 ? null : own === "set-cookie" ? this.getSetCookie().join(", ") : values[at];
  }

  getSetCookie(): string[] {
    const { names, values } = this[STATE];
    return values.filter((_, at) => names[at] === "set-cookie");
  }

  has(name: string): boolean {
    return this[STATE].names.includes(nameOf(name));
  }

  set(name: string, value: string): void {
    if (value === undefined) requireArguments(arguments.length, 2, "set");
    const own = nameOf(name);
    const text = valueOf(value);
    const state = changed(this);
    const at = state.names.indexOf(own);
    if (at < 0) return add(state, own, text);
    state.values[at] = text;
    remove(state, own, at + 1);
  }

  forEach(action: (value: string, name: string, headers: Headers) => void, receiver?: unknown): void {
    if (typeof action !== "function") throw new TypeError("forEach needs a function");
    for (const [name, value] of iterate(this[STATE], (entry) => entry)) action.call(receiver, value, name, this);
  }

  entries(): Generator<[string, string]> {
    return iterate(this[STATE], (entry) => [entry[0], entry[1]]);
  }

  keys(): Generator<string> {
    return iterate(this[STATE], (entry) => entry[0]);
  }

  values(): Generator<string> {
    return iterate(this[STATE], (entry) => entry[1]);
  }
}

const { entries } = Headers.prototype;
define(Headers.prototype, Symbol.iterator, entries);
expose("Headers", Headers);

export function copyOf(headers: Headers): Headers {
  const copy = new Headers(headers);
  copy[STATE].isImmutable = headers[STATE].isImmutable;
  return copy;
}

/** The values of `content-length` in the messages that this invocation has received. */
const receivedLengths: string[] = [];

/** Returns the immutable headers of a message from the host. */
export function received(list: HeaderList): Headers {
  const headers = new Headers();
  const state = headers[STATE];
  for (let at = 0; at < list.length; at += 2) {
    const name = list[at].toLowerCase();
    if (name === "content-length") receivedLengths.push(list[at + 1]);
    add(state, name, list[at + 1]);
  }
  state.isImmutable = true;
  return headers;
}

/** Returns the `content-length`, if it is valid. */
export function announcedLength(headers: Headers): string | null {
  return /^\d{1,15}$/.exec(headers.get("content-length") ?? "")?.[0] ?? null;
}

/**
 * Returns the length that the app has announced for the stream of a response. Apps often copy the headers of a received message
 * to another body, so a length that was received does not count. Every client accepts a response without a length.
 */
export function ownLength(headers: Headers): string | null {
  const length = announcedLength(headers);
  return length !== null && receivedLengths.includes(length) ? null : length;
}

/** The host sets these headers itself, and would refuse a message that has them. */
const OF_HOST = setOf(
  `connection content-length host http2-settings keep-alive proxy-authenticate proxy-authorization
  proxy-connection transfer-encoding upgrade`.split(/\s+/),
);

/** Returns the headers to send with a body of this `length`. */
export function toSend({ [STATE]: { names, values } }: Headers, length: string | null): HeaderList {
  const list: HeaderList = length === null ? [] : ["content-length", length];
  for (let at = 0; at < names.length; at++) if (!OF_HOST[names[at]]) list.push(names[at], values[at]);
  return list;
}
