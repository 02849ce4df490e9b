// Passes the locale and the options of an array's `toLocaleString` to its elements. An engine without Intl drops them.
import { define } from "../runtime/hooks.ts";

type Element = { toLocaleString(...args: unknown[]): string } | null | undefined;

for (const owner of [Array.prototype, Object.getPrototypeOf(Uint8Array.prototype)]) {
  define(owner, "toLocaleString", function (this: ArrayLike<Element>, locales?: unknown, options?: unknown) {
    return Array.from(this, (element) => element?.toLocaleString(locales, options)).join();
  });
}
