// The first module of every actor. It reports errors, and guards against top-level code that cannot work.
//
// Top-level code runs during the build, and every call starts from the state that this code left.
import { define, hooks } from "./hooks.ts";
import { caller, shown } from "./stack.ts";

hooks.warmers = [];
hooks.finishers = [];

/** Replaces placeholders such as `%s` in the first value with the following values. */
function formatted([format, ...rest]: unknown[]): unknown[] {
  const text = `${format}`.replace(/%[sdifjoOc%]/g, (mark) => {
    if (mark === "%%") return "%";
    if (rest.length === 0) return mark;
    const value = rest.shift();
    if (mark === "%c") return "";
    if (mark === "%i") return `${parseInt(String(value))}`;
    return typeof value === "object" || mark === "%j" ? `${hooks.describe(value)}` : String(value);
  });
  return [text, ...rest];
}

for (const level of ["log", "info", "debug", "warn", "error"] as const) {
  const write = console[level];
  console[level] = (...values: unknown[]) => {
    for (let at = 0; at < values.length; at++) values[at] = shown(values[at]);
    write(...(values.length > 1 && typeof values[0] === "string" ? formatted(values) : values));
  };
}

hooks.describe = (value) =>
  typeof value === "string" ? value : JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}` : part));

const reported = new WeakSet<object>();
hooks.report = (thrown) => {
  if (thrown instanceof Error) {
    if (reported.has(thrown)) return;
    reported.add(thrown);
  }
  console.error(thrown);
};

hooks.errorOf = (thrown, acceptsText) => {
  const payload = Object.hasOwn(Object(thrown), "payload") ? (thrown as { payload: unknown }).payload : thrown;
  if (!(payload instanceof Error) && (!acceptsText || typeof payload === "string")) return payload;
  // `throw undefined` is how an export returns an error without a value.
  if (payload === undefined && acceptsText) return "the call failed";
  hooks.report(thrown);
  if (!acceptsText) throw thrown;
  return thrown instanceof Error ? thrown.message : `${hooks.describe(payload)}`;
};

/** Returns the error for top-level code that uses `what`. */
export function tooEarly(what: string): Error {
  return new Error(
    `${caller().place}: top-level code runs during the build, so it cannot use ${what}: move that code into a handler`,
  );
}

hooks.refuseImport = (name) => {
  const kind = name.includes("wasi_cli_env")
    ? "environment variables"
    : "stores, configuration, secrets, files or actors";
  return tooEarly(kind);
};

/** Replaces a function until the build ends. A reference that top-level code keeps calls the real function later. */
function guard(owner: object, name: string, early: () => unknown): void {
  const [real, wasOwn] = [Reflect.get(owner, name), Object.hasOwn(owner, name)];
  const guarded = (...args: unknown[]) => (hooks.isBuilding ? early() : Reflect.apply(real, owner, args));
  define(owner, name, guarded);
  hooks.finishers.push(() => {
    if (Reflect.get(owner, name) !== guarded) return;
    if (wasOwn) define(owner, name, real);
    else Reflect.deleteProperty(owner, name);
  });
}

const refuse = (what: string) => () => {
  throw tooEarly(what);
};
guard(crypto, "getRandomValues", refuse("secure random numbers, which would be the same in every call"));
guard(crypto, "randomUUID", refuse("secure random numbers, which would be the same in every call"));
guard(globalThis, "fetch", refuse("fetch"));
guard(globalThis, "setTimeout", refuse("timers"));
guard(globalThis, "setInterval", refuse("timers"));

// Many packages take a random number for a unique name. The engine's own generator must stay unseeded until a call.
let seed = (Date.now() % 2147483646) + 1;
const warned = new Set<string>();
guard(Math, "random", () => {
  const { place, isPackage } = caller();
  if (!isPackage && !warned.has(place)) {
    console.warn(`warning: ${place}: this random number is the same in every call: move the code into a handler`);
  }
  warned.add(place);
  seed = (seed * 48271) % 2147483647;
  return seed / 2147483647;
});
