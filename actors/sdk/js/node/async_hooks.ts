// `AsyncLocalStorage` and `AsyncResource`. polyfills/context.ts carries their context from one callback to the next.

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
    return current.get(this) as T | undefined;
  }

  run<Result, Args extends unknown[]>(store: T | undefined, action: (...args: Args) => Result, ...args: Args): Result {
    return within(new Map(current).set(this, store), () => action(...args));
  }

  exit<Result, Args extends unknown[]>(action: (...args: Args) => Result, ...args: Args): Result {
    return this.run(undefined, action, ...args);
  }

  enterWith(store: T | undefined): void {
    current = new Map(current).set(this, store);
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
