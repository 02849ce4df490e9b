import { define } from "../runtime/hooks.ts";

define(globalThis, "setImmediate", (action: () => void, ...args: unknown[]) => setTimeout(action, 0, ...args));
define(globalThis, "clearImmediate", (timer: number) => clearTimeout(timer));
