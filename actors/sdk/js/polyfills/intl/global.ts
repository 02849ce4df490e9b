// The polyfills expect this object to exist.
import { define } from "../../runtime/hooks.ts";

define(globalThis, "Intl", {});
