// Runs the top-level code that the build has left, when a host calls `weft-resume` to save the result for all calls.
//
// Without that call, each invocation runs the same code itself. Its own code then gets a new time and new random values in each
// invocation, so this module tells the host not to save a result that contains those.
import { define, hooks } from "./hooks.ts";
import { caller } from "./stack.ts";
import { place } from "./wasi/core.ts";
import { suspendTimers, whenQuiet } from "./wasi/loop.ts";
import { send } from "./wasi/reports.ts";

/** The start-up includes the timers that are due within this time. Later timers start again in each invocation. */
const SETTLING_MS = 1000;
/** Code that takes more random numbers is probably filling a pool for ids, which not even `--start-once` may share. */
const RANDOM_NUMBERS_MAX = 64;

let freezesValues = false;
let randomNumbers = 0;
let mustRepeat = false;

let seed = (Date.now() % 2147483646) + 1;

/** Returns a number for code whose result all calls share. The engine's own generator must stay unseeded until a call. */
export function nextSharedRandom(): number {
  seed = (seed * 48271) % 2147483647;
  return seed / 2147483647;
}

function repeat(reason: string): void {
  if (!mustRepeat) send({ "start-up": { repeat: reason } });
  mustRepeat = true;
}

/** dotenv chooses a tip for its log, Fastify's avvio names its plugins, and brace-expansion makes markers within a pattern. */
const HARMLESS_RANDOM = /node_modules\/(avvio|brace-expansion|dotenv)\//;

/** Packages take the time for their caches and logs, but a random number may be the seed of their ids. */
function noteValue(what: "the time" | "a random number"): void {
  if (!hooks.isStarting || freezesValues || mustRepeat) return;
  const from = caller();
  if (!from.isPackage || (what === "a random number" && !HARMLESS_RANDOM.test(from.place)))
    repeat(`${from.place} takes ${what} (build with --start-once if all requests may share that value)`);
}

function random(): number {
  noteValue("a random number");
  if (++randomNumbers > RANDOM_NUMBERS_MAX) repeat(`${caller().place} fills a pool with Math.random`);
  return nextSharedRandom();
}

/** A UUID is only a value. The bytes that a package takes may be a seed, however few they are. */
function takeSecureBytes(real: () => unknown): unknown {
  const from = caller();
  if (from.isPackage) repeat(`${from.place} takes secure random bytes, from which it may derive ids`);
  return real();
}

/** Replaces a method during the start-up, and returns a function that undoes this. A kept reference later calls the real method. */
function replace(owner: object, name: string, standIn: (real: () => unknown) => unknown): () => void {
  const [real, wasOwn] = [Reflect.get(owner, name).bind(owner), Object.getOwnPropertyDescriptor(owner, name)];
  const replaced = (...args: unknown[]) => (hooks.isStarting ? standIn(() => real(...args)) : real(...args));
  define(owner, name, replaced);

  return () => {
    if (Reflect.get(owner, name) !== replaced) return;
    if (wasOwn) Object.defineProperty(owner, name, wasOwn);
    else Reflect.deleteProperty(owner, name);
  };
}

/** The traps for `Date`, which exist only during the start-up. Code compares that class, so its proxy must stay. */
const ofDate: ProxyHandler<DateConstructor> = {};

hooks.expectStartUp = (freezes) => {
  freezesValues = freezes;
  if (freezes) return;
  define(globalThis, "Date", new Proxy(Date, ofDate));
  define(Date.prototype, "constructor", Date);
};

/** Watches the clocks and random numbers. The host also counts the secure ones. Returns a function that ends this. */
function watch(): () => void {
  const takeTime = (real: () => unknown) => (noteValue("the time"), real());
  const undos = [
    replace(Math, "random", random),
    replace(crypto, "getRandomValues", takeSecureBytes),
    replace(Date, "now", takeTime),
    replace(performance, "now", takeTime),
  ];
  ofDate.apply = (real) => takeTime(real);
  ofDate.construct = (real, args, kind) => {
    if (args.length === 0) noteValue("the time");
    return Reflect.construct(real, args, kind);
  };
  hooks.standIns = { random, getRandomValues: crypto.getRandomValues as () => unknown };
  hooks.isStarting = true;

  return () => {
    hooks.isStarting = false;
    hooks.standIns = ofDate.apply = ofDate.construct = undefined;
    undos.forEach((undo) => undo());
  };
}

/** Runs a part of the start-up within a call. The host refuses its writes, because each call would repeat them. */
export async function withoutWrites(part: () => Promise<unknown>): Promise<void> {
  send({ "start-up": { "is-running": true } });
  try {
    await part();
  } finally {
    send({ "start-up": { "is-running": false } });
  }
}

/** Runs the rest of the top-level code, and then `warm`, which must not reach the host. */
export async function startUp(warm: () => Promise<void>): Promise<void> {
  if (freezesValues) send({ "start-up": { "shares-random-values": true } });
  const stopWatching = watch();
  try {
    await hooks.prepare();
    await whenQuiet(SETTLING_MS);
  } catch (error) {
    hooks.report(error);
    throw "the start-up failed";
  }
  const resumeTimers = suspendTimers();
  stopWatching();

  hooks.checkVariables = undefined;
  hooks.resume = resumeTimers && (async () => ((hooks.resume = undefined), resumeTimers()));

  hooks.isBuilding = true;
  hooks.useHost(false);
  await warm();
  for (const finisher of hooks.finishers.splice(0)) finisher();
  hooks.useHost(true);
  hooks.isBuilding = false;
  // This frees the last long argument, which the engine would free too.
  place("");
}
