import process from "../node/process.ts";
import { define } from "../runtime/hooks.ts";

define(globalThis, "process", process);
