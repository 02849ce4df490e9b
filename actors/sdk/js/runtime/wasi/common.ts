// The two steps that nearly every request takes: reading its target, and sending a short text.
//
// A call of a function costs the interpreter as much as a call of the host, so these steps repeat what the helpers of this folder do.
import { hooks } from "../hooks.ts";
import { SCRATCH_LEN, encoder, free, handleIn, scratch, scratchAt, takeText, wasi } from "./core.ts";
import { METHODS } from "./heads.ts";

const { memory } = hooks;
const { fromCharCode } = String;
const { apply } = Reflect;

/** Returns the method and the unparsed URL of an incoming request. */
export function targetOf(request: number): { method: string; url: string } {
  const ofMethod = wasi.incomingRequest$method(request);
  const ofScheme = wasi.incomingRequest$scheme(request);
  const ofHost = wasi.incomingRequest$authority(request);
  const ofPath = wasi.incomingRequest$pathWithQuery(request);
  const { buffer } = memory;
  const words = new Int32Array(buffer);
  const hostLen = words[ofHost >> 2] & 255 && words[(ofHost >> 2) + 2];
  const pathLen = words[ofPath >> 2] & 255 && words[(ofPath >> 2) + 2];
  const hostAt = words[(ofHost >> 2) + 1];
  const pathAt = words[(ofPath >> 2) + 1];
  const method = METHODS[words[ofMethod >> 2] & 255] ?? takeText(ofMethod + 4);
  const scheme = words[ofScheme >> 2] & 255 && (words[(ofScheme >> 2) + 1] & 255) === 1 ? "https://" : "http://";
  const host = hostLen ? apply(fromCharCode, null, new Uint8Array(buffer, hostAt, hostLen)) : "localhost";
  const path = pathLen ? apply(fromCharCode, null, new Uint8Array(buffer, pathAt, pathLen)) : "/";
  // An instance that serves only one request is restored afterwards, so it need not free its memory.
  if (hooks.isReused)
    for (const address of [ofMethod, ofScheme, ofHost, ofPath, hostLen && hostAt, pathLen && pathAt]) free(address);
  return { method, url: scheme + host + (path[0] === "/" ? path : `/${path}`) };
}

/** WASI allows a blocking write of 4,096 bytes, and a code unit takes at most three bytes. */
export const SHORT_TEXT_LEN_MAX = 1365;

const HEAD_AT = scratchAt + SCRATCH_LEN / 2;
const entries = new Int32Array(memory.buffer, HEAD_AT - 32, 8);
const head = scratch.subarray(SCRATCH_LEN / 2);

/** Sends a whole response with the status 200, whose only header is `type`, which must be a short and valid text in ASCII. */
export function sendShortText(outparam: number, type: string, text: string): void {
  const len = encoder.encodeInto(text, scratch).written;
  const headLen = encoder.encodeInto(`content-lengthcontent-type${type}${len}`, head).written;
  const lenOffset = 26 + type.length;
  entries.set([HEAD_AT, 14, HEAD_AT + lenOffset, headLen - lenOffset, HEAD_AT + 14, 12, HEAD_AT + 26, type.length]);
  const response = wasi.outgoingResponse$constructor(handleIn(wasi.fields$fromList(HEAD_AT - 32, 2)));
  const body = handleIn(wasi.outgoingResponse$body(response));
  const stream = handleIn(wasi.outgoingBody$write(body));
  wasi.responseOutparam$set(outparam, 0, response, 0, 0n, 0, 0, 0, 0);
  // The write fails only if the client has left.
  free(wasi.outputStream$blockingWriteAndFlush(stream, scratchAt, len));
  wasi.drop$outputStream(stream);
  free(wasi.outgoingBody$finish(body, 0, 0));
}
