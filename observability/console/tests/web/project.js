// A copy of the example Conduit, in which scenarios build it.

import { execFileSync } from "node:child_process";
import { cpSync } from "node:fs";
import { FOLDER } from "../lattice.js";

export const project = `${FOLDER}/conduit`;
cpSync("../../../actors/examples/conduit", project, {
  recursive: true,
  filter: (path) => !/\/(node_modules|build|\.weft.*)$/.test(path),
});

/** @param {string[]} command */
export const inProject = ([program, ...args], env = {}) =>
  execFileSync(program, args, {
    cwd: project,
    stdio: "inherit",
    env: { ...process.env, WEFT_CACHE_DIR: process.env.TEST_CACHE, ...env },
  });
