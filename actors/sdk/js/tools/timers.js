// Makes the engine's timers fire as soon as all promise jobs have run, without a call of the host.
//
// Only runtime/wasi/loop.ts uses those timers, for its turns. A wait for the host's clock would let other requests run in
// between, so a host would need an instance for each open request. Two imports of the engine are therefore redirected to
// small adapters. The SDK's own imports are added later, and still reach the host.

/** The engine runs a task with this handle at once. */
const IMMEDIATE = -2;

/** An adapter's name has the same length as its interface's name, so that it can replace that name in place. */
export const ADAPTERS = [
  {
    from: "wasi:clocks/monotonic-clock@0.2.10",
    name: "weft_timers_that_fire_immediately_",
    member: "subscribe-instant",
    body: `(param i64) (result i32) (i32.const ${IMMEDIATE})`,
  },
  { from: "wasi:io/poll@0.2.10", name: "weft_no_pollables__", member: "[resource-drop]pollable", body: "(param i32)" },
].map(({ from, name, member, body }) => ({
  name,
  text: `(module (func (export "${member}") ${body}))`,
  /** The bytes of the engine's import, and their replacement. */
  redirection: [from, name].map((module) => module + String.fromCharCode(member.length) + member),
}));
