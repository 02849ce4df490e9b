// Passes spans and measurements to `wasi:otel`. The offsets follow the canonical ABI's layout of the records in its WIT.
import "wasi:otel/metrics@0.2.0-rc.2";
import "wasi:otel/tracing@0.2.0-rc.2";
import { hooks } from "../hooks.ts";
import { encoder, free, takeText, wasi, wordAt } from "./core.ts";

/** Seconds since 1970, and nanoseconds. */
export type Time = [number, number];
export type Attributes = Record<string, unknown>;

export interface SpanData {
  id: string;
  parentId: string;
  /** The position in the enum `span-kind`. */
  kind: number;
  name: string;
  start: Time;
  ended: Time | undefined;
  attributes: Attributes;
  events?: { name: string; time: Time; attributes?: Attributes }[];
  links?: { traceId: string; spanId: string }[];
  error?: string;
}

export interface Instrument {
  name: string;
  unit: string;
  kind: "counter" | "up-down-counter" | "gauge" | "histogram";
  bounds: number[];
}

// The host keeps 2 KiB of a span, so it would drop whatever these limits cut.
const TEXT_LEN_MAX = 1024;
const ITEMS_MAX = 48;
/** Strings that do not fit become empty. The records of a span always fit. */
const [TEXTS_LEN, RECORDS_LEN] = [32_768, 49_152];

const areaAt = hooks.reserve(TEXTS_LEN + RECORDS_LEN);
const texts = new Uint8Array(hooks.memory.buffer, areaAt, TEXTS_LEN);
const recordsAt = areaAt + TEXTS_LEN;
/** The allocator does not clear memory, and a field that no code writes must be zero. */
const words = new Int32Array(hooks.memory.buffer, recordsAt, RECORDS_LEN / 4).fill(0);
const floats = new Float64Array(hooks.memory.buffer, recordsAt, RECORDS_LEN / 8);
/** Copying these is faster than `fill`, and they cover a small span. */
const ZEROS = new Int32Array(128);
let wordsLen = 0;
/** The strings of the next call, and the indices of the words that point to them. */
let joined = "";
let pointers: number[] = [];

/** Starts the arguments of a call with a record of `len` words, which is at the index 0. */
function begin(len: number): void {
  if (wordsLen <= ZEROS.length) words.set(ZEROS);
  else words.fill(0, 0, wordsLen);
  joined = "";
  pointers = [];
  wordsLen = len;
}

/** Points the list at the index `at` to `count` records of `len` words each. Returns the index of the first record. */
function list(at: number, count: number, len: number): number {
  const first = wordsLen;
  wordsLen += (count * len + 1) & ~1;
  words[at] = recordsAt + 4 * first;
  words[at + 1] = count;
  return first;
}

function text(at: number, value: string): void {
  const kept = value.length > TEXT_LEN_MAX ? value.slice(0, TEXT_LEN_MAX) : value;
  words[at] = areaAt + joined.length;
  words[at + 1] = kept.length;
  joined += kept;
  pointers[pointers.length] = at;
}

/** Writes the strings. `text` has assumed that they fit, and that each character takes one byte. */
function writeTexts(): void {
  const { read, written } = encoder.encodeInto(joined, texts);
  if (read === joined.length && written === read) return;
  let len = 0;
  for (const at of pointers) {
    const start = words[at] - areaAt;
    const value = joined.slice(start, start + words[at + 1]);
    words[at] = areaAt + len;
    len += words[at + 1] = encoder.encodeInto(value, texts.subarray(len)).written;
  }
}

function time(at: number, value: Time): void {
  words[at] = value[0];
  words[at + 2] = value[1];
}

function attributes(at: number, all: Attributes): void {
  const keys = Object.keys(all);
  const first = list(at, Math.min(keys.length, ITEMS_MAX), 4);
  let count = 0;
  for (let index = 0; index < keys.length && count < ITEMS_MAX; index++) {
    const value = all[keys[index]];
    const isNumber = typeof value === "number" || typeof value === "bigint";
    const json = isNumber ? `${value}` : jsonOf(value);
    if (json === undefined) continue;
    text(first + 4 * count, keys[index]);
    text(first + 4 * count++ + 2, json);
  }
  words[at + 1] = count;
}

/** The API says that an attribute without a value is left out, and that it never throws. */
function jsonOf(value: unknown): string | undefined {
  if (value == null) return undefined;
  try {
    return JSON.stringify(typeof value === "string" ? value.slice(0, TEXT_LEN_MAX / 2).toWellFormed() : value);
  } catch {
    return undefined;
  }
}

export function now(): Time {
  const result = wasi.wallClock$now();
  const read: Time = [wordAt(result) >>> 0, wordAt(result + 8)];
  free(result);
  return read;
}

/** The ids of the trace and of the invocation's span. */
export function outerContext(): { traceId: string; spanId: string } {
  const result = wasi.tracing$outerSpanContext();
  const context = { traceId: takeText(result), spanId: takeText(result + 8) };
  free(result);
  return context;
}

/** Makes a span the parent of the host's next spans. */
export function activate(id: string): void {
  begin(2);
  text(0, id);
  writeTexts();
  wasi.tracing$onStart(0, 0, words[0], words[1], 0, 0, 0, 0);
}

export function sendSpan(span: SpanData): void {
  begin(42);
  text(2, span.id);
  if (span.parentId) text(7, span.parentId);
  words[9] = span.kind;
  text(10, span.name);
  time(12, span.start);
  time(16, span.ended ?? span.start);
  if (span.error !== undefined) {
    words[26] = 2;
    text(27, span.error);
  }
  attributes(20, span.attributes);
  if (span.events) {
    const events = span.events.slice(0, ITEMS_MAX);
    const first = list(22, events.length, 8);
    events.forEach((event, index) => {
      text(first + 8 * index, event.name);
      time(first + 8 * index + 2, event.time);
      attributes(first + 8 * index + 6, event.attributes ?? {});
    });
  }
  if (span.links) {
    const links = span.links.slice(0, ITEMS_MAX);
    const first = list(24, links.length, 9);
    links.forEach((link, index) => (text(first + 9 * index, link.traceId), text(first + 9 * index + 2, link.spanId)));
  }
  writeTexts();
  wasi.tracing$onEnd(recordsAt);
}

const DELTA = 1;

/** Sends one measurement. The host logs why it drops a measurement. */
export function sendMeasurement({ name, unit, kind, bounds }: Instrument, value: number, given: Attributes): void {
  begin(12);
  const metric = list(10, 1, 20);
  text(metric, name);
  if (unit) text(metric + 4, unit);
  const point = list(metric + 8, 1, kind === "histogram" ? 26 : 8);
  attributes(point, given);
  if (kind === "histogram") {
    words[metric + 6] = 2;
    words[metric + 18] = DELTA;
    words[point + 2] = 1;
    const kept = bounds.slice(0, ITEMS_MAX);
    floats.set(kept, list(point + 4, kept.length, 2) / 2);
    words[list(point + 6, kept.length + 1, 2) + 2 * kept.filter((bound) => bound < value).length] = 1;
    floats[point / 2 + 11] = value;
  } else {
    if (kind !== "gauge") {
      words[metric + 6] = 1;
      words[metric + 18] = DELTA | (kind === "counter" ? 256 : 0);
    }
    floats[point / 2 + 2] = value;
  }
  writeTexts();
  const result = wasi.metrics$export(0, 0, 0, 0, 0, recordsAt, 1);
  if ((wordAt(result) & 255) !== 0) takeText(result + 4);
  free(result);
}
