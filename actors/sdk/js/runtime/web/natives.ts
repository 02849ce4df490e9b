// Corrects the web APIs that remain the engine's own, where they trap or differ from their standards.
import { define } from "../hooks.ts";
import { Blob, cloneOf } from "./blob.ts";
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

const clone = structuredClone;
define(globalThis, "structuredClone", (...args: [unknown]) => {
  if (args[0] instanceof Blob) return cloneOf(args[0]);
  // The engine would take an object of the SDK for a plain object, and return an empty copy.
  if (STATE in Object(args[0])) throw new DOMException("The object could not be cloned", "DataCloneError");
  try {
    return clone(...args);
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
