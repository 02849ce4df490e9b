// The engine compares code points whatever the locale is. A call that names a locale or options therefore fails.
import { define } from "../runtime/hooks.ts";

const ofEngine = String.prototype.localeCompare;
define(String.prototype, "localeCompare", function (this: string, other: string, locales?: unknown, options?: unknown) {
  if (locales === undefined && options === undefined) return ofEngine.call(this, other);
  throw new RangeError("localeCompare supports no locale and no options: sort in the database instead");
});
