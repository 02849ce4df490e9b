// The package `util`, with Node's own `inspect`, and with the members that Node has added since version 8.
import { format, formatWithOptions, inspect, stripVTControlCharacters } from "node-inspect-extracted";
import comparisons from "assert/build/internal/util/comparisons.js";
import util from "util/util.js";
import timers from "./timers/promises.ts";

const { promisify: plain } = util;
const custom = Symbol.for("nodejs.util.promisify.custom");

function promisify(action: (() => void) & { [custom]?: unknown }): unknown {
  const name = (["setTimeout", "setImmediate"] as const).find((name) => globalThis[name] === (action as unknown));
  return name ? timers[name] : (action?.[custom] ?? plain(action));
}

export default Object.assign(util, {
  ...{ TextDecoder, TextEncoder, format, formatWithOptions, inspect, stripVTControlCharacters },
  isDeepStrictEqual: comparisons.isDeepStrictEqual,
  promisify: Object.assign(promisify, { custom }),
  // Node adds styles only for a terminal.
  styleText: (_: unknown, text: string): string => text,
});
