// Calls WASI's functions for HTTP, streams and waits with their core arguments, which follow the canonical ABI.
//
// The generated bindings create several objects for each handle and each result, which would double the cost of a small
// request. A handle is a plain number here, and its owner must drop it. A function with a compound result returns the
// address of that result. Only the modules in this folder may use addresses.
import { hooks } from "../hooks.ts";

export const { wasi, free } = hooks;

export const encoder = new TextEncoder();

/** Most arguments fit into this area, so they need no allocation. The host has copied them when a call returns. */
export const SCRATCH_LEN = 16_384;
export const scratchAt = hooks.reserve(SCRATCH_LEN);
export const scratch = new Uint8Array(hooks.memory.buffer, scratchAt, SCRATCH_LEN);

/** A view stays valid when the memory grows, and is replaced only when an address lies beyond it. */
let allBytes = new Uint8Array(hooks.memory.buffer);
let allWords = new Int32Array(hooks.memory.buffer);

export const byteAt = (at: number): number => allBytes[at] ?? (allBytes = new Uint8Array(hooks.memory.buffer))[at];
export const wordAt = (at: number): number => allWords[at >> 2] ?? words(at)[at >> 2];

/** Returns a view of the memory that includes the address `last`. */
export const words = (last: number): Int32Array =>
  last >> 2 < allWords.length ? allWords : (allWords = new Int32Array(hooks.memory.buffer));

/** Returns the handle in a `result<own<T>>`, which only a second use of the same resource can lack. */
export function handleIn(result: number): number {
  const handle = allWords[(result >> 2) + 1] ?? wordAt(result + 4);
  free(result);
  return handle;
}

/** Copies the list of bytes whose address and length are at `at`, and frees that list. */
export function takeBytes(at: number): Uint8Array<ArrayBuffer> {
  const start = wordAt(at);
  const len = wordAt(at + 4);
  const bytes = new Uint8Array(len);
  if (len > 0) {
    bytes.set(new Uint8Array(hooks.memory.buffer, start, len));
    free(start);
  }
  return bytes;
}

/** Like `takeBytes`, for a string in which each byte is one character, as in a header. */
export function takeText(at: number): string {
  const start = wordAt(at);
  const len = wordAt(at + 4);
  if (len === 0) return "";
  const text = Reflect.apply(String.fromCharCode, null, new Uint8Array(hooks.memory.buffer, start, len));
  free(start);
  return text;
}

/** The address and the length of the bytes that `place` has last copied. */
export const placed = { at: 0, len: 0 };

/** Copies `data` to where the host can read it. `spare` bytes follow it, at the next multiple of four. */
export function place(data: string | Uint8Array, spare = 0): void {
  if (placed.at !== scratchAt && placed.at !== 0) free(placed.at);
  placed.at = scratchAt;
  if (typeof data === "string") {
    // A code unit takes at most three bytes.
    if (data.length * 3 + spare + 3 <= SCRATCH_LEN) {
      placed.len = encoder.encodeInto(data, scratch).written;
      return;
    }
    data = encoder.encode(data);
  }
  placed.len = data.length;
  if (data.length + spare + 3 <= SCRATCH_LEN) return scratch.set(data);
  placed.at = hooks.allocate(0, 0, 4, data.length + spare + 3);
  new Uint8Array(hooks.memory.buffer, placed.at, data.length).set(data);
}
