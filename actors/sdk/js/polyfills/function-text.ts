// Frameworks send the text of functions to browsers, which lack the helper with which the bundler keeps names.
import { define } from "../runtime/hooks.ts";

const { toString } = Function.prototype;
define(Function.prototype, "toString", function (this: unknown): string {
  return toString.call(this).replace(/\b__name\d*\(/g, "((named) => named)(");
});
