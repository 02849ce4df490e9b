// Reports the promises that were rejected and never handled.
//
// The engine keeps them in a set that it does not expose, and that it prints only after its own fetch events. It also iterates
// that set once at the end of the build. This module keeps that iterator, which sees all later additions.
import { define, hooks } from "./hooks.ts";
import { isCalledByEngine } from "./stack.ts";
import { reactions } from "./wasi/loop.ts";
import { hasListeners } from "./web/events.ts";
import { announceRejection } from "./web/scope.ts";

type Rejected = Iterator<Promise<unknown>>;

let rejected: Rejected | undefined;

/** Returns the promises that have been added to the set since the last call, and that are still unhandled. */
function takeNew(iterator: Rejected): Promise<unknown>[] {
  // An iterator that has reached its end stays there, so this one stops at a last entry.
  const [last, earlier] = [Promise.reject(), [] as Promise<unknown>[]];
  for (let next; (next = iterator.next().value) && next !== last;) earlier.push(next);
  last.catch(() => undefined);
  return earlier;
}

/** Makes the engine iterate its set after the top-level code. */
export function watchRejections(): void {
  const iterators = Object.getPrototypeOf(new Set().values());
  const first = Promise.reject();
  hooks.finishers.push(() => Reflect.deleteProperty(iterators, Symbol.iterator));
  define(iterators, Symbol.iterator, function (this: Rejected) {
    if (!isCalledByEngine()) return this;
    first.catch(() => undefined);
    rejected = { next: this.next.bind(this) };
    return takeNew(this).values();
  });
}

function report(promise: Promise<unknown>): void {
  promise.catch((reason: unknown) => {
    if (!announceRejection(promise, reason)) return;
    console.error("a promise was rejected, and nothing handled it:");
    hooks.report(reason);
  });
}

// Without a listener, the report waits for the end of the invocation, because the app may still handle the promise.
reactions.toWait = () => {
  const found = rejected && hasListeners(globalThis, "unhandledrejection") ? takeNew(rejected) : [];
  found.forEach(report);
  return found.length > 0;
};

/** Call it once, when all promise jobs of the invocation have run. The reports need one more job. */
export function reportRejections(): void {
  for (let next; (next = rejected?.next().value);) report(next);
}
