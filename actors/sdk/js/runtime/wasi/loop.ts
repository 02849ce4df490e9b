// The event loop: timers, and waits for the host.
//
// The engine's own loop cannot wait for a pollable of JavaScript. This loop therefore runs inside a timer of the engine,
// which fires when all promise jobs have run (tools/timers.js). Each such turn runs one task, and blocks if none is ready. The engine must
// have no other tasks, because they would not run meanwhile.
import { hooks } from "../hooks.ts";
import { client, departurePollable, noteDeparture } from "./client.ts";
import { free, place, placed, wasi, wordAt } from "./core.ts";
import { sendDropped } from "./reports.ts";

type Task = () => void;

interface Timer {
  id: number;
  /** In the milliseconds of `performance.now()`. */
  due: number;
  task: Task;
}

const afterJobs = setTimeout;
const now = performance.now.bind(performance);

const ready: Task[] = [];
const waiting = new Map<number, Task>();
/** In the order in which they fire. */
const timers: Timer[] = [];
let hasTurn = false;

/** The timers for which `whenQuiet` does not wait, such as intervals. */
export const background = new Set<number>();
/** The pollables for which `whenQuiet` does not wait, such as that of an idle connection. */
export const backgroundWaits = new Set<number>();
let quietWaits: { until: number; resolve: Task }[] = [];
/** The callbacks of `process.nextTick`. They run at the end of the current task, or else after the pending promise jobs. */
const ticks: Task[] = [];

export const nextForegroundTimer = (): Timer | undefined => timers.find(({ id }) => !background.has(id));

/** Resolves when no request is pending, and no timer is due within `limitMs` from now. */
export function whenQuiet(limitMs: number): Promise<void> {
  requestTurn();
  return new Promise((resolve) => quietWaits.push({ until: now() + limitMs, resolve }));
}

/** An invocation waits for the timers that are due within this time after its handler has ended. */
export const WORK_MS_MAX = 60_000;
/** A call returns only after that wait, so a forgotten timeout must not delay it. */
const WORK_OF_CALL_MS_MAX = 1000;
/** The timers that only wait for further bytes on a socket. They would delay each call that has used a socket. */
export const pauses = new Set<number>();

const hasForegroundWaits = (): boolean => waiting.size > 0 && waiting.keys().some((one) => !backgroundWaits.has(one));

/** Whether a timer or a request is pending, apart from those in the background. */
export const hasWork = (): boolean => (timers.length > 0 && Boolean(nextForegroundTimer())) || hasForegroundWaits();

/** Waits for the work that a handler has left, and reports a timer that is due too late. */
export async function finishWork(limitMs = WORK_MS_MAX): Promise<void> {
  await whenQuiet(limitMs);
  if (nextForegroundTimer()) sendDropped();
}

/** Ends the call of an export other than the HTTP handler, after its work. */
async function finishCall(): Promise<void> {
  for (const id of pauses) removeTimer(id);
  await finishWork(WORK_OF_CALL_MS_MAX);
  reactions.hasEnded = hooks.isReused = true;
}

/** Ends only the shortest wait, because its code may start new work. */
function checkQuiet(): void {
  const [first, ...others] = quietWaits.sort((a, b) => a.until - b.until);
  if (hasForegroundWaits() || (nextForegroundTimer()?.due ?? Infinity) <= first.until) return;
  quietWaits = others;
  ready.push(first.resolve);
}

/** The build has no event loop, so a tick runs there after this many promise jobs. Fastify's plugins depend on that order. */
const JOBS_BEFORE_EARLY_TICK = 50;
const earlyTicks: Task[] = [];

export const hasEarlyTicks = (): boolean => earlyTicks.length > 0;

function runEarlyTicks(jobsLeft: number): void {
  if (jobsLeft > 0) return queueMicrotask(() => runEarlyTicks(jobsLeft - 1));

  // A tick stays in the list while it runs, so that the ticks which it adds run in this round too.
  try {
    for (; hasEarlyTicks(); earlyTicks.shift()) earlyTicks[0]();
  } finally {
    earlyTicks.shift();
    if (hasEarlyTicks()) runEarlyTicks(1);
  }
}

export function nextTick(task: Task): void {
  if (hooks.isBuilding) return void (earlyTicks.push(task) === 1 && runEarlyTicks(JOBS_BEFORE_EARLY_TICK));
  // Only a request and the start-up are certain to get another turn.
  if (!hooks.isStarting && (!reactions.toIdleness || reactions.hasEnded)) return queueMicrotask(task);

  ticks.push(task);
  requestTurn();
}

/** How the invocation reacts to the state of the loop. Without a reaction, an exception ends it with a trap. */
export const reactions: {
  toIdleness?: Task;
  toException?: Task;
  /** Runs before each wait. If it returns `true`, it has queued promise jobs, which run first. */
  toWait?: () => boolean;
  hasEnded: boolean;
} = {
  toIdleness: undefined,
  toException: undefined,
  hasEnded: false,
};

export function requestTurn(): void {
  if (hasTurn || hooks.isBuilding) return;
  hasTurn = true;
  afterJobs(turn, 0);
}

/** Runs `task` when all promise jobs have run. */
export function defer(task: Task): void {
  if (!hooks.isBuilding) ready.push(task);
  requestTurn();
}

/** Runs `task` once `pollable` is ready. Call `stopWaiting` before you drop a pollable. */
export function waitFor(pollable: number, task: Task): void {
  waiting.set(pollable, task);
  requestTurn();
}

/** Returns the task that was waiting, if there was one. */
export function stopWaiting(pollable: number): Task | undefined {
  const task = waiting.get(pollable);
  waiting.delete(pollable);
  return task;
}

export function addTimer(id: number, delayMs: number, task: Task): void {
  const due = now() + delayMs;
  let at = timers.length;
  while (at > 0 && timers[at - 1].due > due) at--;
  timers.splice(at, 0, { id, due, task });
  requestTurn();
}

/** Removes all timers. If there were any, it returns a function that starts them again with the time that they had left. */
export function suspendTimers(): Task | undefined {
  const [suspended, since] = [timers.splice(0), now()];
  if (suspended.length === 0) return undefined;
  return () => suspended.forEach(({ id, due, task }) => addTimer(id, due - since, task));
}

export const hasTimers = (): boolean => timers.length > 0;

export function removeTimer(id: number): void {
  const at = timers.findLastIndex((timer) => timer.id === id);
  if (at >= 0) timers.splice(at, 1);
  background.delete(id);
  pauses.delete(id);
}

/** Blocks until a pollable or the first timer is ready, and queues the tasks of all that are ready. */
function poll(): void {
  const pollables = [...waiting.keys()];
  const departure = client.listeners.length > 0 && departurePollable();
  if (departure) pollables.push(departure);
  const timer = timers.at(0);
  // The host decides when a timer has fired, so that a replay repeats the order of events.
  if (timer) {
    const nanoseconds = BigInt(Math.max(0, Math.ceil((timer.due - now()) * 1e6)));
    pollables.push(wasi.monotonicClock$subscribeDuration(nanoseconds));
  }
  place(new Uint8Array(new Int32Array(pollables).buffer));
  const result = wasi.poll$poll(placed.at, pollables.length);
  const list = wordAt(result);
  for (let at = list, end = list + 4 * wordAt(result + 4); at < end; at += 4) {
    const pollable = pollables[wordAt(at)];
    const task = waiting.get(pollable);
    // An earlier task of this round may cancel the timer or the wait, and a new pollable may get the same number.
    if (pollable === departure) ready.push(() => client.pollable === departure && noteDeparture());
    else if (task) ready.push(() => waiting.get(pollable) === task && stopWaiting(pollable)?.());
    else ready.push(() => timers[0] === timer && timers.shift()?.task());
  }
  free(list);
  free(result);
  if (timer) wasi.drop$pollable(pollables[pollables.length - 1]);
}

const isIdle = (): boolean => ready.length === 0 && waiting.size === 0 && timers.length === 0;

function turn(): void {
  try {
    if (ticks.length === 0) {
      if (ready.length === 0 && quietWaits.length > 0) checkQuiet();
      if (ready.length === 0 && !reactions.toWait?.()) {
        if (isIdle()) reactions.toIdleness?.();
        else if (!reactions.hasEnded) poll();
      }
      ready.shift()?.();
    }
    while (ticks.length > 0) ticks.shift()?.();
  } catch (error) {
    hooks.reportUncaught(error);
    if (!reactions.toException) throw "the call failed";
    reactions.toException();
  }
  hasTurn = false;
  if (!reactions.hasEnded && (reactions.toIdleness || quietWaits.length > 0 || !isIdle())) requestTurn();
}

/** Forgets the last request, before a reused instance runs another export. */
function reset(): void {
  reactions.toIdleness = reactions.toException = undefined;
  reactions.hasEnded = false;
}

hooks.loop = { waitFor, defer, reset, finishCall };
