// The channels of `node:diagnostics_channel`, without `bindStore` and `traceCallback`.
import { hooks } from "../runtime/hooks.ts";

type Subscriber = (message: unknown, name: PropertyKey) => void;
type Action = (...args: unknown[]) => unknown;
type Context = { result?: unknown; error?: unknown };

class Channel {
  readonly #subscribers = new Set<Subscriber>();

  constructor(readonly name: PropertyKey) {}

  get hasSubscribers(): boolean {
    return this.#subscribers.size > 0;
  }

  subscribe(subscriber: Subscriber): void {
    this.#subscribers.add(subscriber);
  }

  unsubscribe(subscriber: Subscriber): boolean {
    return this.#subscribers.delete(subscriber);
  }

  publish(message: unknown): void {
    for (const subscriber of this.#subscribers) {
      try {
        subscriber(message, this.name);
      } catch (error) {
        hooks.reportUncaught(error);
      }
    }
  }

  runStores(message: unknown, action: Action, receiver?: unknown, ...args: unknown[]): unknown {
    this.publish(message);
    return action.apply(receiver, args);
  }
}

const channels = new Map<PropertyKey, Channel>();
const channel = (name: PropertyKey): Channel => channels.get(name) ?? channels.set(name, new Channel(name)).get(name)!;

function tracingChannel(name: string): object {
  const steps = ["start", "end", "asyncStart", "asyncEnd", "error"];
  const of = Object.fromEntries(steps.map((step) => [step, channel(`tracing:${name}:${step}`)]));
  function fail(context: Context, error: unknown): never {
    of.error.publish(Object.assign(context, { error }));
    throw error;
  }
  function traceSync(action: Action, context: Context = {}, ...rest: unknown[]): unknown {
    try {
      return (context.result = of.start.runStores(context, action, ...rest));
    } catch (error) {
      fail(context, error);
    } finally {
      of.end.publish(context);
    }
  }
  return {
    ...of,
    get hasSubscribers(): boolean {
      return steps.some((step) => of[step].hasSubscribers);
    },
    subscribe: (all: Record<string, Subscriber>) => steps.forEach((step) => all[step] && of[step].subscribe(all[step])),
    unsubscribe: (all: Record<string, Subscriber>) =>
      steps.every((step) => !all[step] || of[step].unsubscribe(all[step])),
    traceSync,
    tracePromise: (action: Action, context: Context = {}, ...rest: unknown[]) =>
      Promise.resolve(traceSync(action, context, ...rest))
        .then(
          (result) => (context.result = result),
          (error) => fail(context, error),
        )
        .finally(() => (of.asyncStart.publish(context), of.asyncEnd.publish(context))),
  };
}

export default {
  Channel,
  channel,
  tracingChannel,
  hasSubscribers: (name: PropertyKey): boolean => channel(name).hasSubscribers,
  subscribe: (name: PropertyKey, subscriber: Subscriber): void => channel(name).subscribe(subscriber),
  unsubscribe: (name: PropertyKey, subscriber: Subscriber): boolean => channel(name).unsubscribe(subscriber),
};
