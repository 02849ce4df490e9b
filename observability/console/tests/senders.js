// The console describes senders as `weft` does. The tests of `weft-api` use the same examples.

import assert from "node:assert/strict";

import { sender } from "../src/format.js";
import examples from "./senders.json" with { type: "json" };

for (const [by, expected] of examples) assert.equal(sender(by), expected);
