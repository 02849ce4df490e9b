// `setTimeout`, `setInterval` and `setImmediate`, on the SDK's event loop.
import { define, hooks } from "../hooks.ts";
import { caller, tooEarly } from "../stack.ts";
import { addTimer, background, hasEarlyTicks, removeTimer } from "../wasi/loop.ts";

/** The build has no event loop, so a timer without a delay fires there after this many promise jobs. */
const JOBS_BEFORE_EARLY_TIMER = 200;
/** A timer that keeps starting itself must not prevent the end of the build. */
const EARLY_TIMERS_MAX = 10_000;

let lastId = 0;
/** The message for each timer of the top-level code that is still pending at the end of the build. */
const early = new Map<number, () => void>();

function startEarly(id: number, delayMs: number, repeats: boolean, fire: () => void): void {
  const { place, isPackage } = caller();
  const error = repeats
    ? new Error(
        `${place}: this interval would not run between requests: use the manifest's \`schedules\`, or remove it`,
      )
    : tooEarly("timers with a delay");
  early.set(id, () => {
    if (!hooks.hasFinished || !(isPackage || background.has(id))) throw error;
    console.warn(`warning: ${place}: this timer never fires, because top-level code runs during the build`);
  });
  let jobsLeft = JOBS_BEFORE_EARLY_TIMER;
  const wait = (): unknown => (hasEarlyTicks() || jobsLeft-- > 0 ? queueMicrotask(wait) : early.delete(id) && fire());
  if (delayMs <= 1 && !repeats && id <= EARLY_TIMERS_MAX) wait();
}
hooks.finishers.push(() => early.forEach((report) => report()));

function start(action: unknown, delay: unknown, args: unknown[], repeats: boolean): number {
  if (typeof action !== "function") throw new TypeError("the callback of a timer must be a function");
  const [id, delayMs] = [++lastId, Math.max(0, (delay as number) | 0)];
  const fire = () => {
    // The next round is added first, so that the callback can clear it.
    if (repeats) addTimer(id, delayMs, fire);
    Reflect.apply(action, globalThis, args);
  };
  if (hooks.isBuilding) return (startEarly(id, delayMs, repeats, fire), id);
  if (repeats) background.add(id);
  addTimer(id, delayMs, fire);
  return id;
}

const clear = (id?: unknown): void => void (early.delete(Number(id)) || removeTimer(Number(id)));

export const timers = {
  setTimeout: (action: unknown, delay?: unknown, ...args: unknown[]): number => start(action, delay, args, false),
  setInterval: (action: unknown, delay?: unknown, ...args: unknown[]): number => start(action, delay, args, true),
  setImmediate: (action: () => void, ...args: []): unknown => setTimeout(action, 0, ...args),
  clearTimeout: clear,
  clearInterval: clear,
  clearImmediate: clear,
};

for (const [name, action] of Object.entries(timers)) define(globalThis, name, action);
