// Carries the context of `AsyncLocalStorage`. In a bundle with this module, esbuild turns each `await` into a call of `then`. The
// context therefore follows every continuation, because `then` and the timers restore it. Thenables and the callbacks of
// streams are called without that `then`, so they are bound to the context when they are handed over.
import { bound, tracking } from "../node/async_hooks.ts";
import { define } from "../runtime/hooks.ts";

type Action = (...args: never[]) => unknown;

tracking.isOn = true;

const Native = Promise;

/** Makes the `then` of a thenable run in the current context. */
function carried(value: unknown): unknown {
  if (value === null || (typeof value !== "object" && typeof value !== "function") || value instanceof Native)
    return value;
  const { then } = value as PromiseLike<unknown>;
  return typeof then === "function" ? { then: bound(then.bind(value)) } : value;
}

const continuation = (action: unknown) =>
  typeof action === "function" ? bound((value: unknown) => carried(action(value))) : action;

const { then } = Native.prototype;
define(Native.prototype, "then", function (this: Promise<unknown>, resolved?: Action, rejected?: Action) {
  return Reflect.apply(then, this, [continuation(resolved), continuation(rejected)]);
});
const { resolve } = Native;
define(Native, "resolve", function (this: PromiseConstructor, value: unknown) {
  return Reflect.apply(resolve, this, [carried(value)]);
});

/** Replaces a global class with one that passes `converted` arguments to the class. */
function withArguments(name: string, converted: (first: unknown) => unknown): void {
  const original = Reflect.get(globalThis, name);
  const proxy: object = new Proxy(original, {
    construct: (_, args, kind) =>
      Reflect.construct(
        original,
        args.length ? args.with(0, converted(args[0])) : args,
        kind === proxy ? original : kind,
      ),
  });
  define(globalThis, name, proxy);
  define(original.prototype, "constructor", proxy);
}

withArguments("Promise", (start) =>
  typeof start === "function"
    ? (fulfil: (value: unknown) => void, reject: Action) => start((value: unknown) => fulfil(carried(value)), reject)
    : start,
);
// Without this, each `then` would call the proxy.
Object.defineProperty(Native, Symbol.species, {
  get(this: PromiseConstructor) {
    return this === Promise ? Native : this;
  },
});
for (const name of ["ReadableStream", "TransformStream", "WritableStream"]) {
  withArguments(name, (source) => {
    if (Object(source) !== source) return source;
    const own = Object.create(source as object);
    for (const member of ["abort", "cancel", "close", "flush", "pull", "start", "transform", "write"]) {
      const action = Reflect.get(source as object, member);
      if (typeof action === "function") define(own, member, bound(action.bind(source)));
    }
    return own;
  });
}
for (const name of ["queueMicrotask", "setInterval", "setTimeout"] as const) {
  const schedule = globalThis[name];
  define(globalThis, name, (action: Action, ...rest: unknown[]) =>
    Reflect.apply(schedule, globalThis, [bound(action), ...rest]),
  );
}
const { nextTick } = process;
process.nextTick = (action: Action, ...args: unknown[]) => nextTick(bound(action), ...args);
