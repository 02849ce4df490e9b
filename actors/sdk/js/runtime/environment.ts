// The variables of the actor's `env`, for `process.env` and for the second argument of a `fetch` handler.
import { getEnvironment } from "wasi:cli/environment@0.2.10";
import { tooEarly } from "./build.ts";
import { hooks } from "./hooks.ts";
import { caller } from "./stack.ts";

const variables: Record<string, string | undefined> = {};
let isLoaded = false;

function loaded(name?: string | symbol): typeof variables {
  if (hooks.isBuilding) {
    // Packages look for optional variables such as DEBUG, but the app's own code would silently miss its settings.
    if (typeof name === "string" && !(name in variables) && !caller().isPackage) throw tooEarly(`the variable ${name}`);
  } else if (!isLoaded) {
    isLoaded = true;
    for (const [name, value] of getEnvironment()) variables[name] = value;
  }
  return variables;
}

export const environment: Record<string, string | undefined> = new Proxy(variables, {
  get: (_, name) => Reflect.get(loaded(name), name),
  has: (_, name) => name in loaded(name),
  set: (_, name, value) => Reflect.set(loaded(), name, `${value}`),
  deleteProperty: (_, name) => Reflect.deleteProperty(loaded(), name),
  ownKeys: () => Reflect.ownKeys(loaded()),
  getOwnPropertyDescriptor: (_, name) => Reflect.getOwnPropertyDescriptor(loaded(), name),
});
