// Makes the engine pass for Node.js, in an actor whose packages are the builds for Node.js.
import process from "../node/process.ts";
import { define, hooks } from "../runtime/hooks.ts";
import "./buffer.ts";
import "./node-version.ts";
import "./timer-objects.ts";

define(process, Symbol.toStringTag, "process");
Object.assign(process, { argv: ["node", ""], execPath: "node", release: { name: "node" }, title: "node" });

hooks.awaitHost = (what) => void hooks.readEarly(what);
