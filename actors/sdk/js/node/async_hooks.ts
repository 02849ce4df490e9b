// `AsyncLocalStorage`. In a bundle that imports this module, esbuild turns each `await` into a call of `then`. The
// context therefore follows every continuation, because `then` and the timers restore it.
import { define } from "../runtime/hooks.ts";

type Context = ReadonlyMap<object, unknown>;
type Action = (...args: never[]) => unknown;

let current: Context = new Map();

function within<T>(context: Context, action: () => T): T {
  const before = current;
  current = context;
  try {
    return action();
  } finally {
    current = before;
  }
}

function bound<T>(action: T): T {
  if (typeof action !== "function") return action;
  const context = current;
  return function (this: unknown, ...args: unknown[]) {
    return within(context, () => Reflect.apply(action, this, args));
  } as T;
}

const { then } = Promise.prototype;
define(Promise.prototype, "then", function (this: Promise<unknown>, resolved?: Action, rejected?: Action) {
  return Reflect.apply(then, this, [bound(resolved), bound(rejected)]);
});
for (const name of ["queueMicrotask", "setInterval", "setTimeout"] as const) {
  const schedule = globalThis[name];
  define(globalThis, name, (action: Action, ...rest: unknown[]) =>
    Reflect.apply(schedule, globalThis, [bound(action), ...rest]),
  );
}

export class AsyncLocalStorage<T> {
  static bind = bound;

  getStore(): T | undefined {
    return current.get(this) as T | undefined;
  }

  run<Result, Args extends unknown[]>(store: T | undefined, action: (...args: Args) => Result, ...args: Args): Result {
    return within(new Map(current).set(this, store), () => action(...args));
  }

  exit<Result, Args extends unknown[]>(action: (...args: Args) => Result, ...args: Args): Result {
    return this.run(undefined, action, ...args);
  }
}

export default { AsyncLocalStorage };
