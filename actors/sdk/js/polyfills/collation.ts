// The engine compares code points whatever the locale is. A call that names a locale or options therefore fails, except for ASCII in
// English, which is how the package glob sorts paths.
import { define } from "../runtime/hooks.ts";

/** The order of Unicode's default collation, without regard to case. */
const ORDER = " _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";

/** The case decides only if all signs are equal otherwise, and small letters come first. */
function keyOf(text: string): string {
  const ranks = text.toLowerCase().replace(/./g, (sign) => String.fromCharCode(ORDER.indexOf(sign) + 1));
  return `${ranks}\0${text.replace(/./g, (sign) => (/[A-Z]/.test(sign) ? "1" : "0"))}`;
}

const ofEngine = String.prototype.localeCompare;
define(String.prototype, "localeCompare", function (this: string, other: string, locales?: unknown, options?: unknown) {
  if (locales === undefined && options === undefined) return ofEngine.call(this, other);

  if (options !== undefined || !["en", "en-US"].includes(`${locales}`) || /[^ -~]/.test(`${this}${other}`))
    throw new RangeError("localeCompare supports no options, and only ASCII in English: sort in the database instead");
  const [own, others] = [keyOf(`${this}`), keyOf(`${other}`)];
  return own < others ? -1 : Number(own > others);
});
