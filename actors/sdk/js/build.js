#!/usr/bin/env node
// Usage: `node .weft-sdk/js/build.js ACTOR [--condition NAME] [--portable]`, in the project's folder.
//
// Builds build/ACTOR.wasm from ACTOR/app.js or ACTOR/app.ts. The slow steps depend only on the actor's WIT world, so
// they produce an engine that is kept in build/.cache. Each later build runs the top-level code in that engine, and
// stores the resulting memory in the component. With a condition, the build resolves the `imports` and `exports` of
// packages under that condition, and writes build/ACTOR-NAME.wasm. With `--portable`, the component imports only what
// it uses, and only interfaces that Weft 0.3 has.
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { BuildError, installPackages } from "./tools/project.js";

/** @param {string} actor @param {string[]} conditions @param {boolean} isPortable */
async function build(actor, conditions, isPortable) {
  installPackages();
  // These modules need the packages that were just installed.
  const { bundle } = await import("./tools/bundle.js");
  const { engineFor } = await import("./tools/engine.js");
  const { initialize } = await import("./tools/initialize.js");
  const { checkTypes, spareImports, withImplied } = await import("./tools/world.js");
  const { withMemory, withUnusedImports } = await import("./tools/wasm.js");

  mkdirSync(`build/.cache/${actor}`, { recursive: true });
  const typeCheck = checkTypes(actor, conditions);
  try {
    const script = await bundle(actor, conditions, isPortable);
    const spare = isPortable ? [] : spareImports(script.imports);
    const engine = await engineFor(actor, script, spare);
    const component = withUnusedImports(withMemory(engine.component, initialize(engine, script)), withImplied(spare));
    if (!(await typeCheck)) throw new BuildError(`${actor} has type errors`);
    const file = `build/${[actor, ...conditions].join("-")}.wasm`;
    writeFileSync(`${file}.tmp`, component);
    renameSync(`${file}.tmp`, file);
  } finally {
    await typeCheck;
  }
}

try {
  const [, , actor, ...options] = process.argv.filter((word) => word !== "--portable");
  if (!actor) throw new BuildError("name the actor to build, as in `node .weft-sdk/js/build.js api`");
  const condition = options.join(" ").match(/^--condition[ =]([\w-]+)$/);
  if (options.length && !condition)
    throw new BuildError("the only options after the actor are `--condition NAME` and `--portable`");
  await build(actor, condition?.slice(1) ?? [], process.argv.includes("--portable"));
} catch (error) {
  console.error(error instanceof BuildError ? `error: ${error.message}` : error);
  process.exitCode = 1;
}
