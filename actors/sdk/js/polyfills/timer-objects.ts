// Makes timers objects with Node's methods, such as `unref`. Such an object still converts to the timer's number.
import { define } from "../runtime/hooks.ts";
import { background } from "../runtime/wasi/loop.ts";

class Timeout {
  #id: number;
  #hasRef = true;
  #isCleared = false;
  readonly #start: () => number;

  constructor(start: () => number) {
    this.#start = start;
    this.#id = start();
  }

  ref(): this {
    if (!this.#hasRef) background.delete(this.#id);
    this.#hasRef = true;
    return this;
  }

  unref(): this {
    background.add(this.#id);
    this.#hasRef = false;
    return this;
  }

  hasRef(): boolean {
    return this.#hasRef;
  }

  refresh(): this {
    if (this.#isCleared) return this;
    clear(this.#id);
    this.#id = this.#start();
    return this.#hasRef ? this : this.unref();
  }

  close(): this {
    this.#isCleared = true;
    clear(this.#id);
    return this;
  }

  [Symbol.toPrimitive](): number {
    return this.#id;
  }
}

const clear = clearTimeout;
for (const kind of ["Timeout", "Interval"] as const) {
  const start = globalThis[`set${kind}`];
  define(globalThis, `set${kind}`, (...args: unknown[]) => new Timeout(() => Reflect.apply(start, globalThis, args)));
  define(
    globalThis,
    `clear${kind}`,
    (timer?: Timeout | number) => void (timer instanceof Timeout ? timer.close() : clear(timer)),
  );
}
