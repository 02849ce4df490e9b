// Corrects the web APIs that remain the engine's own, where they trap or differ from their standards.
import { define } from "../hooks.ts";
import { Blob, FormData, completeClone, isInUse } from "./blob.ts";
import { EventTarget } from "./events.ts";
import { STATE } from "./idl.ts";

for (const { name, prototype } of [URL, URLSearchParams]) define(prototype, Symbol.toStringTag, name);

define(performance, Symbol.toStringTag, "Performance");
Object.setPrototypeOf(Performance.prototype, EventTarget.prototype);
define(Performance.prototype, "toJSON", () => ({ timeOrigin: performance.timeOrigin }));

for (const convert of [atob, btoa]) {
  define(globalThis, convert.name, (...args: [string]) => {
    try {
      return convert(...args);
    } catch (error) {
      throw error instanceof RangeError ? new DOMException(error.message, "InvalidCharacterError") : error;
    }
  });
}

const partsOf = (value: object): unknown[] => (value instanceof Map ? [...value].flat() : [...(value as Set<unknown>)]);

/** The engine takes an object of the SDK for a plain object, and makes an empty copy. */
function completeCopies(original: unknown, copy: unknown): void {
  const pairs = new Map([[copy, original]]) as Map<Record<string, unknown>, Record<string, unknown>>;
  for (const [to, from] of pairs) {
    if (Object(to) !== to || Object(from) !== from || ArrayBuffer.isView(to)) continue;

    if (from instanceof Blob) completeClone(to, from);
    else if (STATE in from || from instanceof FormData)
      throw new DOMException("The object could not be cloned", "DataCloneError");
    else {
      const isList = to instanceof Map || to instanceof Set;
      const [copies, originals] = isList ? [partsOf(to), partsOf(from)] : [to, from];
      for (const key of Object.keys(copies)) pairs.set(Reflect.get(copies, key), Reflect.get(originals, key));
    }
  }
}

const clone = structuredClone;
define(globalThis, "structuredClone", (...args: [unknown]) => {
  try {
    const copy = clone(...args);
    if (isInUse || STATE in Object(args[0])) completeCopies(args[0], copy);
    return copy;
  } catch (error) {
    throw error instanceof TypeError && /structured data/.test(error.message)
      ? new DOMException(error.message, "DataCloneError")
      : error;
  }
});

// After an error, the engine's decoder would take its next input for the rest of the former input.
const { decode } = TextDecoder.prototype;
define(
  TextDecoder.prototype,
  "decode",
  function (this: TextDecoder, input?: BufferSource, options?: TextDecodeOptions) {
    try {
      return decode.call(this, input, options);
    } catch (error) {
      if (!options?.stream) decode.call(this, new Uint8Array());
      throw error;
    }
  },
);

// For an empty number in a key, the engine ends the script without an error that could be caught.
const { importKey } = SubtleCrypto.prototype;
define(SubtleCrypto.prototype, "importKey", function (this: SubtleCrypto, ...args: unknown[]) {
  const isEmpty = args[0] === "jwk" && "n e d p q dp dq qi x y".split(" ").some((name) => Object(args[1])[name] === "");
  return isEmpty
    ? Promise.reject(new DOMException("a number of the JWK is empty", "DataError"))
    : Reflect.apply(importKey, this, args);
});

function parse(url: string | URL, base?: string | URL): URL | null {
  try {
    return new URL(url, base);
  } catch {
    return null;
  }
}
define(URL, "parse", parse);
define(URL, "canParse", (url: string | URL, base?: string | URL) => parse(url, base) !== null);

// The engine ignores an invalid URL here.
const href = Object.getOwnPropertyDescriptor(URL.prototype, "href");
Object.defineProperty(URL.prototype, "href", {
  set(this: URL, url: string) {
    href?.set?.call(this, new URL(url).href);
  },
});

// The engine takes a prototype for an instance, and traps. Code that inspects objects reads the getters of prototypes.
for (const { name, prototype } of [URL, URLSearchParams]) {
  for (const key of Reflect.ownKeys(prototype).filter((key) => key !== "constructor")) {
    for (const [part, native] of Object.entries(Object.getOwnPropertyDescriptor(prototype, key) ?? {})) {
      if (typeof native !== "function") continue;
      function checked(this: unknown, ...args: unknown[]): unknown {
        if (this === prototype) throw new TypeError(`${String(key)} needs an instance of ${name}`);
        return native.apply(this, args);
      }
      Reflect.defineProperty(prototype, key, { [part]: checked });
    }
  }
}
