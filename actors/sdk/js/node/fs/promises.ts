// The functions of `node:fs/promises` that read.
import * as constants from "unenv/node/internal/fs/constants";
import { functions } from "./reading.ts";

const members: Record<string, unknown> = { constants };
for (const [name, action] of Object.entries(functions)) members[name] = async (...args: [string]) => action(...args);

export default members;
