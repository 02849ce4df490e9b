#!/usr/bin/env node
// Usage: `node .weft-sdk/js/build.js ACTOR [OPTION...]`, in the project's folder.
//
// Builds build/ACTOR.wasm from ACTOR/app.js or ACTOR/app.ts. The slow steps depend only on the actor's WIT world, so
// they produce an engine that is kept in build/.cache. Each later build runs the top-level code in that engine, and
// stores the resulting memory in the component. With a condition, the build resolves the `imports` and `exports` of
// packages under that condition, and writes build/ACTOR-NAME.wasm. With `--portable`, the component imports only what
// it uses, and reads rows without `weft:sql-batch`. `--main FILE` names another first module, and `weft import` writes the
// options for a Cloudflare Worker. With `--start-once`, all calls may share the time and the random values of top-level code.
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { targetOf } from "./tools/options.js";
import { installPackages } from "./tools/packages.js";
import { BuildError } from "./tools/project.js";

/** @param {import("./tools/options.js").Target} target */
async function build(target) {
  const { actor, conditions, isPortable } = target;
  installPackages();
  // These modules need the packages that were just installed.
  const { bundle } = await import("./tools/bundle.js");
  const { engineFor } = await import("./tools/engine.js");
  const { initialize } = await import("./tools/top-level.js");
  const { RESUME, addedExports, checkTypes, ownWorld, spareImports, unusedImports } = await import("./tools/world.js");
  const { withMemory, withUnusedImports } = await import("./tools/wasm.js");

  mkdirSync(`build/.cache/${actor}`, { recursive: true });
  const world = await ownWorld(target);
  const typeCheck = checkTypes(target, world);
  try {
    const script = await bundle(target);
    const spare = isPortable ? [] : spareImports(world, script.imports);
    const exports = addedExports(target, world, script.hasOwnHandler);
    const engine = await engineFor(target, world, [...script.imports, ...spare, ...exports]);
    const { memory, hasPaused, missedVariables } = initialize(engine, script, target.startsOnce);
    const unused = [...unusedImports(spare, script.imports), ...(hasPaused ? [] : [RESUME])];
    if (missedVariables) unused.push(`missed-variables ${JSON.stringify(missedVariables)}`);
    const component = withUnusedImports(withMemory(engine.component, memory), unused);
    if (!(await typeCheck)) throw new BuildError(`${actor} has type errors`);
    const file = `build/${[actor, ...conditions].join("-")}.wasm`;
    writeFileSync(`${file}.tmp`, component);
    renameSync(`${file}.tmp`, file);
  } finally {
    await typeCheck;
  }
}

try {
  await build(targetOf(process.argv.slice(2)));
} catch (error) {
  console.error(error instanceof BuildError ? `error: ${error.message}` : error);
  process.exitCode = 1;
}
