// The code that the classes of the web APIs share.
import { define } from "../hooks.ts";

/** The key of an object's internal state. Unlike a private field, it works through a proxy, and is fast in an interpreter. */
export const STATE: unique symbol = Symbol("state");

/** Passed to a constructor by the runtime, which then fills in the state itself. */
export const INTERNAL = Symbol("internal") as never;

/** Makes a class a global with the shape that Web IDL gives it. The bundler may have renamed the class. */
export function expose(name: string, kind: { prototype: object }): void {
  Object.defineProperty(kind, "name", { value: name });
  Object.defineProperty(kind.prototype, Symbol.toStringTag, { value: name, configurable: true });
  for (const member of Object.getOwnPropertyNames(kind.prototype)) {
    if (member !== "constructor") Object.defineProperty(kind.prototype, member, { enumerable: true });
  }
  define(globalThis, name, kind);
}

/** Returns the options of a call, which may be missing. */
export function dictionary<T extends object>(options: T | null | undefined): Partial<T> {
  if (options === undefined || options === null) return {};
  if (typeof options === "object" || typeof options === "function") return options;
  throw new TypeError(`expected an object with options, but got a ${typeof options}`);
}

export function requireArguments(given: number, needed: number, name: string): void {
  if (given < needed) throw new TypeError(`${name} needs ${needed} arguments, but got ${given}`);
}

/** Returns a view of binary data, or `undefined` for any other value. */
export function viewOf(data: unknown): Uint8Array | undefined {
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  return data instanceof ArrayBuffer ? new Uint8Array(data) : undefined;
}
