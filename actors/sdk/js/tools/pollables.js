// Corrects a leak of handles in the engine.
//
// The engine asks for a new pollable each time it waits for a piece of a body, and never drops one. A body that arrives in
// a thousand pieces would therefore use all handles of its instance. The engine's import is redirected to a small
// adapter, which creates one pollable for each stream. The engine never drops the streams of bodies either, so the
// adapter's entries stay valid.

const [INTERFACE, FUNCTION] = ["wasi:io/streams@0.2.10", "[method]input-stream.subscribe"];
/** The name has the same length as the interface's, so that it can replace that name in place. */
const ADAPTER = "weft_stream_pollables_";
/** An instance does not have enough handles for more bodies than this. */
const STREAMS_MAX = 256;

/** The bytes of the engine's import, and their replacement. */
export const REDIRECTION = /** @type {[string, string]} */ (
  [INTERFACE, ADAPTER].map((name) => name + String.fromCharCode(FUNCTION.length) + FUNCTION)
);

/**
 * Returns the adapter's name and its module in the text format. An adapter cannot have a memory, so each entry is a
 * global, with the stream's handle in the upper 16 bits and the pollable's in the lower 16.
 * @returns {[string, string]}
 */
export function pollablesAdapter() {
  const entries = Array.from({ length: STREAMS_MAX }, (_, at) => at);
  const lookUp = (/** @type {number} */ at) => `
    (if (i32.eqz (global.get ${at})) (then
      (global.set ${at} (i32.or (i32.shl (local.get $stream) (i32.const 16)) (call $subscribe (local.get $stream))))))
    (if (i32.eq (i32.shr_u (global.get ${at}) (i32.const 16)) (local.get $stream)) (then
      (return (i32.and (global.get ${at}) (i32.const 0xffff)))))`;
  const text = `(module
    (import "${INTERFACE}" "${FUNCTION}" (func $subscribe (param i32) (result i32)))
    ${entries.map(() => "(global (mut i32) (i32.const 0))").join("\n")}
    (func (export "${FUNCTION}") (param $stream i32) (result i32)
      ${entries.map(lookUp).join("")}
      (call $subscribe (local.get $stream))))`;
  return [ADAPTER, text];
}
