// Gives a version of Node to code that takes the version apart without testing that it exists.
import process from "../node/process.ts";

Object.assign(process, { version: "v22.19.0", versions: { node: "22.19.0" } });
