// The context manager that `@opentelemetry/api` uses unless the app registers another.
import asyncHooks, { bound } from "../node/async_hooks.ts";

export interface Context {
  getValue(key: symbol): unknown;
  setValue(key: symbol, value: unknown): Context;
  deleteValue(key: symbol): Context;
}

/** The key under which the API stores the active span. */
export const SPAN = Symbol.for("OpenTelemetry Context Key SPAN");
const REGISTERED = Symbol.for("opentelemetry.js.api.1");

/** A context that differs from its parent by one value. */
export class Layer implements Context {
  declare parent: Context | undefined;
  declare key: symbol;
  declare value: unknown;

  constructor(parent: Context | undefined, key: symbol, value: unknown) {
    this.parent = parent;
    this.key = key;
    this.value = value;
  }

  getValue(key: symbol): unknown {
    return key === this.key ? this.value : this.parent?.getValue(key);
  }

  setValue(key: symbol, value: unknown): Context {
    return new Layer(this, key, value);
  }

  deleteValue(key: symbol): Context {
    return new Layer(this, key, undefined);
  }
}

/** The context of an invocation. tracer.ts puts the span of the invocation into it. */
export const root = new Layer(undefined, SPAN, undefined);
export const storage = new asyncHooks.AsyncLocalStorage<Context>();

/** The providers that the app has registered. */
export const registered = (): { context?: typeof manager; trace?: object } | undefined =>
  Reflect.get(globalThis, REGISTERED);

/** An app's own tracer must not take the span of the invocation for its parent. */
const empty = new Layer(undefined, SPAN, undefined);

export const manager = {
  active: (): Context => storage.getStore() ?? (registered()?.trace ? empty : root),

  with(context: Context, action: (...args: never[]) => unknown, receiver?: unknown, ...args: unknown[]): unknown {
    return storage.run(context, Reflect.apply as (...all: unknown[]) => unknown, action, receiver, args);
  },

  bind: <T>(context: Context, target: T): T => storage.run(context, () => bound(target)),

  enable(): object {
    return this;
  },

  disable(): object {
    return this;
  },
};
