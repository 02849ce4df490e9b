// The first module of every actor. It installs the runtime, and guards against top-level code that cannot work.
//
// Top-level code runs during the build, and every call starts from the state that this code left.
import process from "../node/process.ts";
import { define, hooks } from "./hooks.ts";
import "./logging.ts";
import { caller, tooEarly } from "./stack.ts";
import { nextSharedRandom } from "./start-up.ts";
import { tellBuild } from "./top-level.ts";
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
  return tooEarly(kind);
};

/** Replaces a function until the build ends. A reference that top-level code keeps calls the real function later. */
function guard(owner: object, name: string, early: () => unknown): void {
  const [real, wasOwn] = [Reflect.get(owner, name), Object.hasOwn(owner, name)];
  const guarded = (...args: unknown[]) =>
    hooks.isBuilding ? early() : Reflect.apply(hooks.standIns?.[name] ?? real, owner, args);
  define(owner, name, guarded);
  hooks.finishers.push(() => {
    if (Reflect.get(owner, name) !== guarded) return;
    if (wasOwn) define(owner, name, real);
    else Reflect.deleteProperty(owner, name);
  });
}

const refuse = (what: string) => () => {
  throw tooEarly(what);
};
guard(crypto, "getRandomValues", refuse("secure random numbers, which would be the same in every call"));
guard(crypto, "randomUUID", refuse("secure random numbers, which would be the same in every call"));
guard(globalThis, "fetch", refuse("fetch"));

// The engine's clock starts with each instance, and traps before that.
guard(performance, "now", () => 0);
define(performance, "timeOrigin", Date.now());
hooks.finishers.push(() => Reflect.deleteProperty(performance, "timeOrigin"));

// Many packages take a random number for a unique name.
const warned = new Set<string>();
guard(Math, "random", () => {
  const { place, isPackage } = caller();
  if (!isPackage && !warned.has(place)) {
    console.warn(`warning: ${place}: this random number is the same in every call: move the code into a handler`);
  }
  warned.add(place);
  return nextSharedRandom();
});
