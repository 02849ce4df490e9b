// The first module of every actor. It installs the runtime, and guards against top-level code that cannot work.
//
// Top-level code runs during the build, and every call starts from the state that this code left.
import process from "../node/process.ts";
import { define, hooks } from "./hooks.ts";
import "./logging.ts";
import { caller, tooEarly } from "./stack.ts";
import { nextSharedRandom } from "./start-up.ts";
import { hasReadEarly, tellBuild } from "./top-level.ts";
import "./values.ts";
import "./web/fetch.ts";
import "./web/messages.ts";
import "./web/natives.ts";
import "./web/scope.ts";
import "./web/timers.ts";
import "./web/transforms.ts";

define(globalThis, "process", process);

hooks.refuseWasm = () => Promise.reject(new Error("the engine has no WebAssembly: deploy that module as an actor"));

hooks.endBuild = () => {
  try {
    for (const finisher of hooks.finishers.splice(0)) finisher();
    if (!hooks.hasFinished) throw new Error("the top-level code waits for a promise that nothing resolves");
    hooks.isBuilding = false;
    return true;
  } catch (error) {
    tellBuild({ failure: error instanceof Error ? error.message : hooks.describe(error) });
    return false;
  }
};

hooks.refuseImport = (name) => {
  const kind = name.includes("wasi_cli_env")
    ? "environment variables"
    : "stores, configuration, secrets, files or actors";
  hooks.awaitHost?.("from the host");
  return tooEarly(kind);
};

/** Replaces a function until the build ends. A reference that top-level code keeps calls the real function later. */
function guard(owner: object, name: string, early: (argument: unknown) => unknown): void {
  const [real, wasOwn] = [Reflect.get(owner, name), Object.hasOwn(owner, name)];
  const guarded = (...args: unknown[]) =>
    hooks.isBuilding ? early(args[0]) : Reflect.apply(hooks.standIns?.[name] ?? real, owner, args);
  define(owner, name, guarded);
  hooks.finishers.push(() => {
    if (Reflect.get(owner, name) !== guarded) return;
    if (wasOwn) define(owner, name, real);
    else Reflect.deleteProperty(owner, name);
  });
}

const refuse = (what: string) => () => {
  hooks.awaitHost?.("from the network");
  throw tooEarly(what);
};

/** Users cannot move the code of a package, so a host runs that code. The build discards the run that gets `placeholder`. */
const secureRandom = (placeholder: (argument: unknown) => unknown) => (argument: unknown) => {
  // Some packages only test for these functions, so the first run refuses them all. The app begins when `handle` is set.
  const mayPause = hooks.pausesAtRandom && "handle" in hooks && caller().isPackage;
  if (!mayPause) throw tooEarly("secure random numbers, which would be the same in every call");
  hooks.readEarly("secure random numbers");
  return placeholder(argument);
};
guard(
  crypto,
  "getRandomValues",
  secureRandom((array) => (array as Uint8Array).fill(1)),
);
guard(
  crypto,
  "randomUUID",
  secureRandom(() => `${nextSharedRandom()}`),
);
guard(globalThis, "fetch", refuse("fetch"));

// The engine's clock starts with each instance, and traps before that.
guard(performance, "now", () => 0);

// The engine's own origin does not count from 1970. The start-up and each invocation have different origins.
const [wallClock, steadyClock] = [Date.now, performance.now];
let origin: number | undefined;
function timeOrigin(): number {
  if (hooks.isBuilding) return wallClock();
  return hooks.isStarting ? wallClock() - steadyClock() : (origin ??= wallClock() - steadyClock());
}
Object.defineProperty(performance, "timeOrigin", { configurable: true, get: timeOrigin });

// Many packages take a random number for a unique name.
guard(Math, "random", () => {
  // After a read of a setting, the build discards this run, and a host runs the code.
  if (!hasReadEarly() && !caller().isPackage)
    throw tooEarly("Math.random, whose numbers would be the same in every call");
  hooks.trace?.noteRandomNumber();
  return nextSharedRandom();
});
