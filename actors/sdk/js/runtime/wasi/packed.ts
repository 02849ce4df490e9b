// The format of `weft:http/packed-handler`, in which a small request and its response each take one call.
import { hooks } from "../hooks.ts";
import { encoder, words } from "./core.ts";
import type { HeaderList } from "./heads.ts";

const { memory } = hooks;
const { fromCharCode } = String;
const { apply } = Reflect;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** A request in the format of the interface, and the end of its first line. */
export interface Packed {
  bytes: Uint8Array<ArrayBuffer>;
  lineEnd: number;
}

/** Returns the method and the unparsed URL of the request at the address `at`. */
export function unpack(at: number, len: number): Packed & { method: string; url: string } {
  const { buffer } = memory;
  const bytes = new Uint8Array(buffer, at, len);
  const lineEnd = bytes.indexOf(0);
  const line: string = apply(fromCharCode, null, new Uint8Array(buffer, at, lineEnd));
  const space = line.indexOf(" ");
  return { bytes, lineEnd, method: line.slice(0, space), url: line.slice(space + 1) };
}

export function packedHeaders({ bytes, lineEnd }: Packed): HeaderList {
  const end = bytes.indexOf(0, lineEnd + 1);
  const lines = bytes.subarray(lineEnd + 1, end < 0 ? bytes.length : end);

  // Each byte of a header is one character, so the native decoder is right only for ASCII.
  let text = decoder.decode(lines);
  if (text.length !== lines.length || text.includes("\ufffd")) text = apply(fromCharCode, null, lines);
  const list = text.split("\n");
  list.pop();
  return list;
}

/** Returns a copy of the body, or `undefined` if the host has not packed it. */
export function packedBody({ bytes, lineEnd }: Packed): Uint8Array<ArrayBuffer> | undefined {
  const end = bytes.indexOf(0, lineEnd + 1);
  return end < 0 ? undefined : bytes.slice(end + 1);
}

/** Most responses fit into this area. The host reads it after the handler has returned, so reports must not use it. */
const AREA_LEN = 32_768;
const areaAt = hooks.reserve(AREA_LEN);
const area = new Uint8Array(memory.buffer, areaAt, AREA_LEN);
/** A longer response is streamed. */
const PACKED_LEN_MAX = 786_432;
/** A longer head, or one with other than printable ASCII, gets the checks and the messages of `wasi:http`. */
const USUAL_HEAD = /^[\n -~]{0,8192}$/;

/** Makes the list of bytes at `at` the handler's result, whose address is `resultAt`. */
export function setResult(resultAt: number, at: number, len: number): void {
  const all = words(resultAt + 4);
  all[resultAt >> 2] = at;
  all[(resultAt >> 2) + 1] = len;
}

/** Makes a response the handler's result, unless it is too long. `head` must be ASCII, and must end with its zero byte. */
export function pack(resultAt: number, head: string, body: string | Uint8Array): boolean {
  const isText = typeof body === "string";
  // A code unit takes at most three bytes.
  const room = head.length + body.length * (isText ? 3 : 1);
  if (room > PACKED_LEN_MAX) return false;
  const at = room <= AREA_LEN ? areaAt : hooks.allocate(0, 0, 1, room);
  const target = at === areaAt ? area : new Uint8Array(memory.buffer, at, room);

  const { written } = encoder.encodeInto(isText ? head + body : head, target);
  if (!isText) target.set(body, written);
  setResult(resultAt, at, isText ? written : room);
  return true;
}

/** Returns the head of a response for `pack`, or `undefined` if it is unusual. */
export function headOf(status: number, headers: HeaderList): string | undefined {
  const head = headers.length === 0 ? `${status}` : `${status}${headers.join("\n")}\n`;
  return USUAL_HEAD.test(head) ? `${head}\0` : undefined;
}
