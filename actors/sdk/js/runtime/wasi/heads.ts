// Reads and creates the heads of the requests and responses of `wasi:http`.
import { OutgoingBody } from "./bodies.ts";
import { byteAt, free, handleIn, place, placed, takeText, wasi, wordAt, words } from "./core.ts";

/** The cases of the variant `method`, except for `other`. */
export const METHODS = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
/** The cases of the variant `error-code`. */
const FAILURES = `DNS-timeout DNS-error destination-not-found destination-unavailable destination-IP-prohibited
  destination-IP-unroutable connection-refused connection-terminated connection-timeout connection-read-timeout
  connection-write-timeout connection-limit-reached TLS-protocol-error TLS-certificate-error TLS-alert-received
  HTTP-request-denied HTTP-request-length-required HTTP-request-body-size HTTP-request-method-invalid
  HTTP-request-URI-invalid HTTP-request-URI-too-long HTTP-request-header-section-size HTTP-request-header-size
  HTTP-request-trailer-section-size HTTP-request-trailer-size HTTP-response-incomplete HTTP-response-header-section-size
  HTTP-response-header-size HTTP-response-body-size HTTP-response-trailer-section-size HTTP-response-trailer-size
  HTTP-response-transfer-coding HTTP-response-content-coding HTTP-response-timeout HTTP-upgrade-failed
  HTTP-protocol-error loop-detected configuration-error internal-error`.split(/\s+/);

const HEADERS_LEN_MAX = 65_536;

/** Headers as a list in which each name is followed by its value. */
export type HeaderList = string[];

/** Returns the headers in a `fields` resource, and drops it. */
export function takeHeaders(fields: number): HeaderList {
  const result = wasi.fields$entries(fields);
  const start = wordAt(result);
  const end = start + 16 * wordAt(result + 4);
  const list: HeaderList = [];
  for (let at = start; at < end; at += 8) list.push(takeText(at));
  if (end > start) free(start);
  free(result);
  wasi.drop$fields(fields);
  return list;
}

function fieldsOf(list: HeaderList): number {
  const text = list.join("");
  // The host would trap. It counts 72 bytes for each header, besides its name and its value.
  if (text.length + 36 * list.length > HEADERS_LEN_MAX)
    throw new TypeError("the headers cannot be sent, because they exceed 64 KiB");
  place(text, 8 * list.length);
  // Each character of a header is one byte, so only ASCII is equal to its UTF-8.
  if (placed.len !== text.length)
    place(
      Uint8Array.from(text, (character) => character.charCodeAt(0)),
      8 * list.length,
    );
  const entries = (placed.at + placed.len + 3) & ~3;
  const to = words(entries + 8 * list.length);
  for (let index = 0, at = placed.at, word = entries >> 2; index < list.length; index++) {
    to[word++] = at;
    at += to[word++] = list[index].length;
  }
  const result = wasi.fields$fromList(entries, list.length >> 1);
  const isRefused = byteAt(result) !== 0;
  const fields = handleIn(result);
  if (isRefused) throw new TypeError("the headers cannot be sent: a value has a control character");
  return fields;
}

/** Returns the `option<string>` at `result`, or an empty string. */
function takeOptionalText(result: number): string {
  const text = byteAt(result) === 0 ? "" : takeText(result + 4);
  free(result);
  return text;
}

export const authorityOf = (request: number): string => takeOptionalText(wasi.incomingRequest$authority(request));

/** Sends the head of the response, and returns its body. If the headers are refused, it throws and sends nothing. */
export function sendHead(outparam: number, status: number, headers: HeaderList): OutgoingBody {
  const response = wasi.outgoingResponse$constructor(fieldsOf(headers));
  if (status !== 200) wasi.outgoingResponse$setStatusCode(response, status);
  const body = new OutgoingBody(handleIn(wasi.outgoingResponse$body(response)));
  wasi.responseOutparam$set(outparam, 0, response, 0, 0n, 0, 0, 0, 0);
  return body;
}

/** The error of a `fetch`, with the same message as on Node.js. */
export const fetchFailure = (cause: unknown): TypeError => new TypeError("fetch failed", { cause });

/** Describes the `error-code` at `at`. */
function failureAt(at: number): TypeError {
  const code = FAILURES[byteAt(at)];
  const hasText = code === "internal-error" && byteAt(at + 8) !== 0;
  return fetchFailure(Object.assign(new Error(hasText ? takeText(at + 12) : code), { code }));
}

function outgoingRequest(method: string, url: URL, headers: HeaderList): number {
  const request = wasi.outgoingRequest$constructor(fieldsOf(headers));
  const known = METHODS.indexOf(method);
  place(method);
  let refusals = wasi.outgoingRequest$setMethod(request, known < 0 ? METHODS.length : known, placed.at, placed.len);
  refusals += wasi.outgoingRequest$setScheme(request, 1, url.protocol === "https:" ? 1 : 0, 0, 0);
  place(url.host);
  refusals += wasi.outgoingRequest$setAuthority(request, 1, placed.at, placed.len);
  // `search` would omit the question mark of an empty query.
  place(url.href.slice(url.href.indexOf("/", url.protocol.length + 2)).split("#")[0]);
  refusals += wasi.outgoingRequest$setPathWithQuery(request, 1, placed.at, placed.len);
  if (refusals === 0) return request;
  wasi.drop$outgoingRequest(request);
  throw fetchFailure(new Error("the URL or the method is too long, or has a character that HTTP does not allow"));
}

/** Starts a request. Returns the handle of its `future-incoming-response`, and its body if it has one. */
export function sendRequest(
  method: string,
  url: URL,
  headers: HeaderList,
  hasBody: boolean,
): { future: number; body?: OutgoingBody } {
  const request = outgoingRequest(method, url, headers);
  const body = hasBody ? new OutgoingBody(handleIn(wasi.outgoingRequest$body(request))) : undefined;
  const result = wasi.outgoingHandler$handle(request, 0, 0);
  const failure = byteAt(result) === 0 ? undefined : failureAt(result + 8);
  const future = wordAt(result + 8);
  free(result);
  if (!failure) return { future, body };
  body?.abort();
  throw failure;
}

export interface ReceivedHead {
  status: number;
  headers: HeaderList;
  /** The handle of its `incoming-body`. */
  body: number;
}

/** Returns the response of a future that is ready, or the reason why there is none. */
export function takeResponse(future: number): ReceivedHead | TypeError {
  const result = wasi.futureIncomingResponse$get(future);
  const failure = byteAt(result + 16) === 0 ? undefined : failureAt(result + 24);
  const response = wordAt(result + 24);
  free(result);
  if (failure) return failure;
  const status = wasi.incomingResponse$status(response);
  const headers = takeHeaders(wasi.incomingResponse$headers(response));
  const body = handleIn(wasi.incomingResponse$consume(response));
  wasi.drop$incomingResponse(response);
  return { status, headers, body };
}
