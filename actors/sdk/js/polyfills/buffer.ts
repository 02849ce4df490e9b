import { Buffer } from "../node/buffer.ts";
import { define } from "../runtime/hooks.ts";

define(globalThis, "Buffer", Buffer);
