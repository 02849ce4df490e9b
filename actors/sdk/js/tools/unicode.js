// Lists the characters of Unicode properties, with the data of Node's own regular expressions.
import { mkdirSync, writeFileSync } from "node:fs";
import { read } from "./project.js";

const LAST = 0x10ffff;

/**
 * Characters outside ASCII are written as they are, which the engine parses faster than escapes.
 * @type {(point: number) => string}
 */
const written = (point) =>
  point < 0x80 || (point >= 0xd800 && point <= 0xdfff) ? `\\u{${point.toString(16)}}` : String.fromCodePoint(point);

/** @type {(name: string) => [string, string] | undefined} */
function rangesOf(name) {
  let pattern;
  try {
    pattern = new RegExp(`\\p{${name}}`, "u");
  } catch {
    return undefined;
  }
  /** @type {[string, string]} */
  const ranges = ["", ""];
  for (let start = 0, end = 0; start <= LAST; start = ++end) {
    const isMember = pattern.test(String.fromCodePoint(start));
    while (end < LAST && pattern.test(String.fromCodePoint(end + 1)) === isMember) end++;
    ranges[isMember ? 0 : 1] += start === end ? written(start) : `${written(start)}-${written(end)}`;
  }
  return ranges;
}

/**
 * Returns the ranges of each property that `code` names.
 * @type {(code: string) => Record<string, [string, string]>}
 */
export function propertiesIn(code) {
  const file = `build/.cache/unicode-${process.versions.unicode}.json`;
  const known = JSON.parse(read(file) || "{}");
  const names = [...new Set(Array.from(code.matchAll(/\\[pP]\{([\w=]+)\}/g), ([, name]) => name))];
  for (const name of names) known[name] ??= rangesOf(name);
  mkdirSync("build/.cache", { recursive: true });
  writeFileSync(file, JSON.stringify(known));
  return Object.fromEntries(names.filter((name) => known[name]).map((name) => [name, known[name]]));
}
