// Lets `crypto.subtle` and `node:crypto` derive keys from passwords on the host.
import { define } from "../runtime/hooks.ts";
import { derive } from "../src/passwords.ts";

define(globalThis, "$derive", derive);
