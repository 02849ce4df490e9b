// `AbortController` and `AbortSignal`, as the DOM standard defines them.
import { onDeparture } from "../wasi/client.ts";
import { background } from "../wasi/loop.ts";
import { Event, EventTarget, abortActions, addHandlerAttribute, dispatch } from "./events.ts";
import { INTERNAL, STATE, expose } from "./idl.ts";

interface SignalState {
  isAborted: boolean;
  reason?: unknown;
  /** The signals from which this one was derived. None of them is derived itself. */
  sources?: AbortSignal[];
  dependents: AbortSignal[];
}

function abort(signal: AbortSignal, reason: unknown): void {
  if (signal[STATE].isAborted) return;
  if (reason === undefined) reason = new DOMException("This operation was aborted", "AbortError");
  const all = [signal, ...signal[STATE].dependents.splice(0).filter((other) => !other[STATE].isAborted)];
  for (const each of all) Object.assign(each[STATE], { isAborted: true, reason });
  for (const each of all) {
    for (const action of abortActions.get(each) ?? []) action();
    abortActions.delete(each);
    dispatch(each, new Event("abort"), true);
  }
}

export class AbortSignal extends EventTarget {
  declare [STATE]: SignalState;

  constructor(key?: never) {
    if (key !== INTERNAL) throw new TypeError("AbortSignal has no constructor: use an AbortController");
    super();
    this[STATE] = { isAborted: false, dependents: [] };
  }

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal(INTERNAL);
    abort(signal, reason);
    return signal;
  }

  static timeout(milliseconds: number): AbortSignal {
    if (!Number.isFinite(+milliseconds) || milliseconds < 0) throw new TypeError("a timeout must be 0 ms or more");
    const signal = new AbortSignal(INTERNAL);
    const expire = () => abort(signal, new DOMException("The operation was aborted due to timeout", "TimeoutError"));
    // A timer takes a longer delay for none.
    background.add(Number(setTimeout(expire, Math.min(milliseconds, 2 ** 31 - 1))));
    return signal;
  }

  static any(signals: Iterable<unknown>): AbortSignal {
    const all = [...signals];
    if (!all.every((each) => each instanceof AbortSignal)) throw new TypeError("expected a list of AbortSignals");
    const aborted = all.find((each) => each.aborted);
    if (aborted) return AbortSignal.abort(aborted.reason);
    const signal = new AbortSignal(INTERNAL);
    signal[STATE].sources = [...new Set(all.flatMap((each) => each[STATE].sources ?? each))];
    for (const source of signal[STATE].sources) source[STATE].dependents.push(signal);
    return signal;
  }

  get aborted(): boolean {
    return this[STATE].isAborted;
  }
  get reason(): unknown {
    return this[STATE].reason;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }
}

/** Returns a signal that aborts when the client of the current request leaves. */
export function signalOfClient(): AbortSignal {
  const signal = new AbortSignal(INTERNAL);
  onDeparture(() => abort(signal, new DOMException("The client has left", "AbortError")));
  return signal;
}

class AbortController {
  declare [STATE]: AbortSignal;

  constructor() {
    this[STATE] = new AbortSignal(INTERNAL);
  }

  get signal(): AbortSignal {
    return this[STATE];
  }

  abort(reason?: unknown): void {
    abort(this[STATE], reason);
  }
}

addHandlerAttribute(AbortSignal.prototype, "abort");
expose("AbortSignal", AbortSignal);
expose("AbortController", AbortController);
