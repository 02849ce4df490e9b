// Connects `console` and uncaught exceptions to the host's log.
import { hooks } from "./hooks.ts";
import { placeOf, shown } from "./stack.ts";
import { send } from "./wasi/reports.ts";

/** The host shows no more characters of a cause than this. */
const CAUSE_LEN_MAX = 400;
/** Values that are nested more deeply are left out, which also ends cycles. */
const DEPTH_MAX = 8;
/** The `err` that a caller gets instead of the text of an exception, which may quote the callee's data. */
const FIXED_TEXT = "trap: the actor failed";

/** Converts a value to one that JSON holds without loss. `outer` contains the objects around it. */
function plain(value: unknown, outer: unknown[] = []): unknown {
  if (value === null || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value)) return value;
  if (typeof value === "function") return `[function ${value.name}]`;
  if (typeof value !== "object" || value instanceof RegExp) return String(value);
  if (value instanceof Error) return shown(value);
  if (outer.includes(value)) return "[a cycle]";
  if (outer.length >= DEPTH_MAX) return "[a nested object]";
  const inner = (part: unknown) => plain(part, [...outer, value]);
  if ("toJSON" in value && typeof value.toJSON === "function") return inner(value.toJSON());
  const isList = [Array, Map, Set, Uint8Array, Headers, URLSearchParams].some((kind) => value instanceof kind);
  if (isList) return Array.from(value as Iterable<unknown>, inner);
  return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, inner(part)]));
}

function textOf(value: unknown): string {
  const converted = plain(value);
  return typeof converted === "string" ? converted : JSON.stringify(converted);
}

/** Replaces placeholders such as `%s` in the first value with the following values. */
function formatted(values: unknown[]): unknown[] {
  const [format, ...rest] = values;
  if (typeof format !== "string" || rest.length === 0) return values;
  const text = format.replace(/%[sdifjoOc%]/g, (mark) => {
    if (mark === "%%") return "%";
    if (rest.length === 0) return mark;
    const value = rest.shift();
    if (mark === "%c") return "";
    if (mark === "%i") return `${parseInt(String(value))}`;
    return mark === "%j" ? JSON.stringify(plain(value)) : textOf(value);
  });
  return [text, ...rest];
}

const isRecord = (value: unknown): boolean =>
  typeof value === "object" && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value));

function noteException(thrown: unknown, uncaught: boolean): void {
  const isError = thrown instanceof Error;
  const message = textOf(isError ? thrown.message : thrown).slice(0, CAUSE_LEN_MAX);
  send({ exception: { type: isError ? `${thrown.name}` : typeof thrown, message, place: placeOf(thrown), uncaught } });
}

/** The first plain object beside a message becomes the fields of the record. */
function log(level: string, given: unknown[]): void {
  const values = formatted(given);
  const fieldsAt = values.length > 1 ? values.findIndex(isRecord) : -1;
  const fields = plain(values[fieldsAt]);
  const error = level === "error" && values.find((value) => value instanceof Error);
  if (error) noteException(error, false);
  const words = values.filter((_, at) => at !== fieldsAt || !isRecord(fields));
  send({ level, message: words.map(textOf).join(" "), fields: isRecord(fields) ? fields : undefined });
}

// `console.log` has no level, so it stays ordinary output. No host exists during the build.
for (const level of ["log", "info", "debug", "warn", "error"] as const) {
  const write = console[level];
  console[level] = (...values: unknown[]) => {
    if (level !== "log" && !hooks.isBuilding) return log(level, values);
    // The engine would keep its stream open, which the host would then open again for each call.
    if (hooks.isStarting) return send({ level: "info", message: formatted(values).map(textOf).join(" ") });
    for (let at = 0; at < values.length; at++) values[at] = shown(values[at]);
    write(...(values.length > 1 ? formatted(values) : values));
  };
}

hooks.describe = (value) => {
  try {
    return typeof value === "string"
      ? value
      : JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}` : part));
  } catch {
    return "[an object with a cycle]";
  }
};

const reported = new WeakSet<object>();
hooks.report = (thrown) => {
  if (thrown instanceof Error) {
    if (reported.has(thrown)) return;
    reported.add(thrown);
  }
  if (hooks.isBuilding) return console.error(thrown);
  noteException(thrown, true);
  send({ level: "error", message: textOf(thrown) });
};

hooks.errorOf = (thrown, acceptsText) => {
  const payload = Object.hasOwn(Object(thrown), "payload") ? (thrown as { payload: unknown }).payload : thrown;
  if (!(payload instanceof Error) && (!acceptsText || typeof payload === "string")) return payload;
  // `throw undefined` is how an export returns an error without a value.
  if (payload === undefined && acceptsText) return "the call failed";
  hooks.report(thrown);
  if (!acceptsText) throw thrown;
  return FIXED_TEXT;
};
