// `AsyncLocalStorage` and `AsyncResource`. polyfills/context.ts carries their context from one callback to the next.

/** A list with one entry for each storage that has a store. Copying a `Map` would be slow in an interpreter. */
type Context = { storage: object; store: unknown; rest: Context } | undefined;
type Action = (...args: never[]) => unknown;

let current: Context;

function without(context: Context, storage: object): Context {
  if (context === undefined) return undefined;
  return context.storage === storage ? context.rest : { ...context, rest: without(context.rest, storage) };
}

const withStore = (storage: object, store: unknown): Context => ({ storage, store, rest: without(current, storage) });

/** Like `AsyncLocalStorage.run` with one argument, but creates no closure and no array. */
export function runWith<A, T>(storage: object, store: unknown, action: (argument: A) => T, argument: A): T {
  const before = current;
  current = withStore(storage, store);
  try {
    return action(argument);
  } finally {
    current = before;
  }
}

function within<T>(context: Context, action: () => T): T {
  const before = current;
  current = context;
  try {
    return action();
  } finally {
    current = before;
  }
}

/** Returns a function that runs `action` in the current context. */
export function bound<T>(action: T): T {
  if (typeof action !== "function") return action;
  const context = current;
  return function (this: unknown, ...args: unknown[]) {
    return within(context, () => Reflect.apply(action, this, args));
  } as T;
}

/** The build adds the polyfill only if the bundle names `AsyncLocalStorage`, because it slows down every promise. */
export const tracking = { isOn: false };

class AsyncLocalStorage<T> {
  static bind = bound;
  static snapshot = () => bound((action: Action, ...args: never[]) => action(...args));

  constructor() {
    if (!tracking.isOn)
      throw new Error("the build has not seen this use of AsyncLocalStorage: import the class by its name");
  }

  getStore(): T | undefined {
    let entry = current;
    while (entry !== undefined && entry.storage !== this) entry = entry.rest;
    return entry?.store as T | undefined;
  }

  run<Result, Args extends unknown[]>(store: T | undefined, action: (...args: Args) => Result, ...args: Args): Result {
    return within(withStore(this, store), () => action(...args));
  }

  exit<Result, Args extends unknown[]>(action: (...args: Args) => Result, ...args: Args): Result {
    return this.run(undefined, action, ...args);
  }

  enterWith(store: T | undefined): void {
    current = withStore(this, store);
  }

  disable(): void {
    this.enterWith(undefined);
  }
}

class AsyncResource {
  static bind = bound;
  readonly #context = current;

  runInAsyncScope(action: Action, receiver?: unknown, ...args: unknown[]): unknown {
    return within(this.#context, () => Reflect.apply(action, receiver, args));
  }

  bind(action: Action, receiver?: unknown): Action {
    return within(this.#context, () => bound(receiver === undefined ? action : action.bind(receiver)));
  }

  /** Only the hooks of `createHook` would see this event. */
  emitDestroy(): this {
    return this;
  }
}

export default { AsyncLocalStorage, AsyncResource };
