// Events, as the DOM standard defines them for targets that form no tree.
import { define, hooks } from "../hooks.ts";
import { STATE, dictionary, expose, requireArguments } from "./idl.ts";

const PHASES = { NONE: 0, CAPTURING_PHASE: 1, AT_TARGET: 2, BUBBLING_PHASE: 3 };

interface EventState {
  type: string;
  init?: EventInit;
  timeStamp?: number;
  isTrusted?: boolean;
  target?: EventTarget;
  /** The target, while the event is being dispatched. */
  current?: EventTarget;
  isPassive?: boolean;
  isCanceled?: boolean;
  isStopped?: boolean;
  skipsListeners?: boolean;
}

export class Event {
  declare [STATE]: EventState;

  constructor(type: string, init?: EventInit) {
    requireArguments(arguments.length, 1, "Event");
    const { bubbles, cancelable, composed } = dictionary(init);
    this[STATE] = { type: `${type}`, init: { bubbles, cancelable, composed } };
  }

  get type(): string {
    return this[STATE].type;
  }
  get bubbles(): boolean {
    return !!this[STATE].init?.bubbles;
  }
  get cancelable(): boolean {
    return !!this[STATE].init?.cancelable;
  }
  get composed(): boolean {
    return !!this[STATE].init?.composed;
  }
  get isTrusted(): boolean {
    return !!this[STATE].isTrusted;
  }
  get timeStamp(): number {
    return (this[STATE].timeStamp ??= performance.now());
  }
  get target(): EventTarget | null {
    return this[STATE].target ?? null;
  }
  get srcElement(): EventTarget | null {
    return this.target;
  }
  get currentTarget(): EventTarget | null {
    return this[STATE].current ?? null;
  }
  get eventPhase(): number {
    return this[STATE].current ? PHASES.AT_TARGET : PHASES.NONE;
  }
  get defaultPrevented(): boolean {
    return !!this[STATE].isCanceled;
  }
  get returnValue(): boolean {
    return !this.defaultPrevented;
  }
  set returnValue(value: boolean) {
    if (!value) this.preventDefault();
  }
  get cancelBubble(): boolean {
    return !!this[STATE].isStopped;
  }
  set cancelBubble(value: boolean) {
    if (value) this.stopPropagation();
  }

  composedPath(): EventTarget[] {
    const { current } = this[STATE];
    return current ? [current] : [];
  }

  preventDefault(): void {
    if (this.cancelable && !this[STATE].isPassive) this[STATE].isCanceled = true;
  }

  stopPropagation(): void {
    this[STATE].isStopped = true;
  }

  stopImmediatePropagation(): void {
    this[STATE].isStopped = this[STATE].skipsListeners = true;
  }

  initEvent(type: string, bubbles = false, cancelable = false): void {
    if (!this[STATE].current) this[STATE] = { type: `${type}`, init: { bubbles, cancelable } };
  }
}

/** Defines a global class of events whose further members come from their options, or else from `defaults`. */
export function eventClass(name: string, defaults: Record<string, unknown>): new (type: string, init: object) => Event {
  const MEMBERS = Symbol("members");
  class WithMembers extends Event {
    [MEMBERS] = { ...defaults };

    constructor(...args: [type: string, init?: EventInit]) {
      super(...args);
      for (const member in defaults) {
        const value = args[1]?.[member as keyof EventInit];
        if (value !== undefined) this[MEMBERS][member] = value;
      }
    }
  }
  for (const member in defaults) {
    Object.defineProperty(WithMembers.prototype, member, {
      configurable: true,
      get(this: WithMembers) {
        return this[MEMBERS][member];
      },
    });
  }
  expose(name, WithMembers);
  return WithMembers;
}

type Callback = ((event: Event) => unknown) | { handleEvent(event: Event): unknown };
type Options = boolean | AddEventListenerOptions | null;

interface Listener {
  type: string;
  callback: Callback;
  capture: boolean;
  once: boolean;
  passive: boolean;
}

const LISTENERS = Symbol("listeners");
const optionsOf = (options?: Options) => (typeof options === "object" ? (options ?? {}) : { capture: options });

/** The global object is a target too, and is meant if a method is called without an object. */
const targetOf = (target: EventTarget | undefined) => target ?? (globalThis as unknown as EventTarget);

export const hasListeners = (target: object, type: string): boolean =>
  !!(target as EventTarget)[LISTENERS]?.some((listener) => listener.type === type);

/** Reports the exception of a listener without affecting the other listeners. */
export function dispatch(target: EventTarget, event: Event, isTrusted: boolean): boolean {
  const state = event[STATE];
  if (state.current) throw new DOMException("the event is already being dispatched", "InvalidStateError");
  Object.assign(state, { target, current: target, isTrusted });
  for (const capture of [true, false]) {
    for (const listener of state.isStopped ? [] : (target[LISTENERS] ?? [])) {
      const { type, callback } = listener;
      if (state.skipsListeners || type !== state.type || listener.capture !== capture) continue;
      if (!target[LISTENERS]?.includes(listener)) continue;
      if (listener.once) remove(target, listener);
      state.isPassive = listener.passive;
      try {
        if (typeof callback === "function") callback.call(target, event);
        else callback.handleEvent(event);
      } catch (error) {
        hooks.reportUncaught(error);
      }
    }
  }
  Object.assign(state, { current: undefined, isPassive: false, isStopped: false, skipsListeners: false });
  return !state.isCanceled;
}

/** The list is replaced instead of changed, so that a dispatch keeps the listeners with which it began. */
function setListeners(target: EventTarget, listeners: Listener[]): void {
  define(target, LISTENERS, listeners);
}

function remove(target: EventTarget, listener: Listener | undefined): void {
  setListeners(target, target[LISTENERS]?.filter((other) => other !== listener) ?? []);
}

function find(target: EventTarget, type: string, callback: Callback | null, capture: boolean): Listener | undefined {
  return target[LISTENERS]?.find((own) => own.type === type && own.callback === callback && own.capture === capture);
}

export class EventTarget {
  declare [LISTENERS]?: Listener[];

  addEventListener(type: string, callback: Callback | null, options?: Options): void {
    requireArguments(arguments.length, 2, "addEventListener");
    const { capture, once, passive, signal } = optionsOf(options);
    if (signal !== undefined && !(signal instanceof AbortSignal)) throw new TypeError("signal must be an AbortSignal");
    if (callback === null || callback === undefined || signal?.aborted) return;
    if (Object(callback) !== callback) throw new TypeError("a listener must be a function or an object");
    const target = targetOf(this);
    if (find(target, `${type}`, callback, !!capture)) return;
    const listener = { type: `${type}`, callback, capture: !!capture, once: !!once, passive: !!passive };
    setListeners(target, [...(target[LISTENERS] ?? []), listener]);
    if (signal) onAbort(signal, () => remove(target, listener));
  }

  removeEventListener(type: string, callback: Callback | null, options?: Options): void {
    requireArguments(arguments.length, 2, "removeEventListener");
    remove(targetOf(this), find(targetOf(this), `${type}`, callback, !!optionsOf(options).capture));
  }

  dispatchEvent(event: Event): boolean {
    if (!(event instanceof Event)) throw new TypeError("dispatchEvent needs an Event");
    return dispatch(targetOf(this), event, false);
  }
}

/** Adds a property such as `onmessage` to a target, or to the prototype of targets. */
export function addHandlerAttribute<T extends EventTarget>(owner: T, type: string, onSet?: (target: T) => void): void {
  const handlers = new WeakMap<object, (...args: unknown[]) => unknown>();
  function listener(this: T, event: Event): void {
    // The global `onerror` gets the parts of its event, and cancels the event with `true`.
    const isError = type === "error" && "lineno" in event;
    const args = isError
      ? ["message", "filename", "lineno", "colno", "error"].map((name) => Reflect.get(event, name))
      : [event];
    if (handlers.get(this)?.apply(this, args) === isError) event.preventDefault();
  }
  Object.defineProperty(owner, `on${type}`, {
    configurable: true,
    get(this: T) {
      return handlers.get(this) ?? null;
    },
    set(this: T, handler) {
      if (typeof handler !== "function")
        return void (handlers.delete(this) && this.removeEventListener(type, listener));
      handlers.set(this, handler);
      this.addEventListener(type, listener);
      onSet?.(this);
    },
  });
}

/** The actions of the runtime for the abort of each signal. They run before its listeners, which cannot stop them. */
export const abortActions = new WeakMap<object, Set<() => void>>();

/** Runs `action` when `signal` is aborted. Returns a function that cancels this. */
export function onAbort(signal: object, action: () => void): () => void {
  const actions = abortActions.get(signal) ?? new Set();
  abortActions.set(signal, actions.add(action));
  return () => void actions.delete(action);
}

for (const [name, value] of Object.entries(PHASES)) {
  for (const owner of [Event, Event.prototype]) Object.defineProperty(owner, name, { value, enumerable: true });
}
expose("Event", Event);
eventClass("CustomEvent", { detail: null });
expose("EventTarget", EventTarget);
for (const name of ["addEventListener", "removeEventListener", "dispatchEvent"] as const) {
  define(globalThis, name, EventTarget.prototype[name]);
}
