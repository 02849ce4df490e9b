// `fetch`: it sends requests through `wasi:http`, follows redirects, and decompresses responses.
import { define, hooks } from "../hooks.ts";
import { IncomingBody } from "../wasi/bodies.ts";
import { wasi } from "../wasi/core.ts";
import { type ReceivedHead, fetchFailure, sendRequest, takeResponse } from "../wasi/heads.ts";
import { stopWaiting, waitFor } from "../wasi/loop.ts";
import type { AbortSignal } from "./abort.ts";
import { Content, type Source, discard, encoded, isWhole, lengthOf, withExactLength, writeAll } from "./body.ts";
import { onAbort } from "./events.ts";
import { Headers, announcedLength, received, remove, toSend } from "./headers.ts";
import { STATE } from "./idl.ts";
import { localResponse } from "./local-urls.ts";
import { REASONS } from "./reasons.ts";
import { Request, headersOf } from "./request.ts";
import { REDIRECTS, type Response, forbidsBody, withState } from "./response.ts";

export const REDIRECTS_MAX = 20;
const BODY_HEADERS = ["content-encoding", "content-language", "content-length", "content-location", "content-type"];
const CREDENTIALS = ["authorization", "cookie", "proxy-authorization"];

/** Runs `send` while a link is selected. */
type Selection = <T>(send: () => T) => T;

/** The host names that would select the link of a Worker's service binding. */
export const privateHosts = new Set<string>();

/** One request of a `fetch`. Each redirect leads to a further request. */
interface Hop {
  through: Selection;
  /** Whether a compressed response is decompressed. */
  decodes: boolean;
  method: string;
  url: URL;
  headers: Headers;
  source: Exclude<Source, string> | undefined;
}

/** Sends a request, and waits for the head of its response. The request's body is written meanwhile, and also afterwards. */
function exchange(
  { through, method, url, headers, source }: Hop,
  signal: AbortSignal | undefined,
): Promise<ReceivedHead> {
  if (privateHosts.has(url.hostname))
    throw new TypeError(`${url.hostname} is the name of a service binding's link: use another host name in the URL`);
  const length = source
    ? (lengthOf(source) ?? announcedLength(headers))
    : ["POST", "PUT", "PATCH"].includes(method)
      ? "0"
      : null;
  if (source instanceof ReadableStream && length !== null) source = withExactLength(source, Number(length));
  hooks.sendStarted?.();
  hooks.tracing?.tell();
  const { future, body } = through(() => sendRequest(method, url, toSend(headers, length), !!source));
  const pollable = wasi.futureIncomingResponse$subscribe(future);
  return new Promise((resolve, reject) => {
    let isWaiting = true;
    function endWait(): void {
      if (!isWaiting) return;
      isWaiting = false;
      stopWaiting(pollable);
      wasi.drop$pollable(pollable);
      wasi.drop$futureIncomingResponse(future);
      if (!body?.isOpen) stopListening?.();
    }
    function fail(reason: unknown): void {
      body?.abort();
      endWait();
      reject(reason);
    }
    const stopListening = signal && onAbort(signal, () => fail(signal.reason));
    waitFor(pollable, () => {
      const head = takeResponse(future);
      if (head instanceof Error) return fail(head);
      endWait();
      resolve(head);
    });
    if (source && body)
      writeAll(source, body).then(
        () => body.finish(),
        (cause: unknown) => fail(fetchFailure(cause)),
      );
  });
}

/** Returns the request that follows a redirect. */
function redirected({ method, url, headers, source, ...options }: Hop, status: number, location: string): Hop {
  // Servers send UTF-8 here, and each character of a header is one byte.
  const next = new URL(
    location.replace(/[\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16).toUpperCase()}`),
    url,
  );
  if (!/^https?:$/.test(next.protocol)) throw new TypeError(`${url} redirects to a URL that is not HTTP`);
  if (status === 303 ? method !== "HEAD" : status < 303 && method === "POST") {
    [method, source] = ["GET", undefined];
    BODY_HEADERS.forEach((name) => headers.delete(name));
  }
  if (source && !isWhole(source)) {
    throw new TypeError(
      `${url} redirects, but a stream cannot be sent again: pass a string or bytes as \`body\` to fetch`,
    );
  }
  if (next.origin !== url.origin) CREDENTIALS.forEach((name) => headers.delete(name));
  return { ...options, method, url: next, headers, source };
}

function contentOf(body: IncomingBody, headers: Headers, signal: AbortSignal | undefined): Content {
  if (signal?.aborted) body.abort(signal.reason);
  else if (signal) body.onClose = onAbort(signal, () => body.abort(signal.reason));
  const content = new Content(body);
  const encoding = headers.get("content-encoding")?.trim().toLowerCase().replace(/^x-/, "");
  if (encoding !== "gzip" && encoding !== "deflate") return content;
  // A handler that passes the response on would otherwise describe a body that it does not send.
  for (const name of ["content-encoding", "content-length"]) remove(headers[STATE], name);
  return new Content(content.stream().pipeThrough(new DecompressionStream(encoding)));
}

async function follow(hop: Hop, redirect: string, signal: AbortSignal | undefined): Promise<Response> {
  for (let count = 0; ; count++) {
    signal?.throwIfAborted();
    const { status, headers: list, body: handle } = await exchange(hop, signal);
    const headers = received(list);
    const body = new IncomingBody(handle, () => announcedLength(headers));
    const location = REDIRECTS.includes(status) && redirect !== "manual" ? headers.get("location") : null;
    const url = hop.url.href.split("#")[0];
    const hasBody = location === null && hop.method !== "HEAD" && !forbidsBody(status);
    if (!hasBody) body.end();
    if (location === null) {
      const [statusText, content] = [
        REASONS[status] ?? "",
        hasBody ? contentOf(body, hop.decodes ? headers : new Headers(), signal) : null,
      ];
      return withState({ status, statusText, headers, content, type: "basic", url, redirected: count > 0 });
    }
    if (redirect === "error") throw new TypeError(`${url} redirects, but the request has redirect: "error"`);
    if (count === REDIRECTS_MAX) throw new TypeError(`the request was redirected more than ${REDIRECTS_MAX} times`);
    hop = redirected(hop, status, location);
  }
}

export async function fetchThrough(
  through: Selection,
  args: [input: unknown, init?: RequestInit],
  decodes = true,
): Promise<Response> {
  const state = new Request(...args)[STATE];
  const [url, source] = [new URL(state.url), state.content ? encoded(state.content.take()) : undefined];
  if (state.followed?.aborted && source) discard(source);
  state.followed?.throwIfAborted();
  if (!/^https?:$/.test(url.protocol)) return localResponse(url);
  const headers = new Headers(headersOf(state));
  return await follow({ through, decodes, method: state.method, url, headers, source }, state.redirect, state.followed);
}

define(globalThis, "fetch", function fetch(...args: [input: unknown, init?: RequestInit]): Promise<Response> {
  return fetchThrough((send) => send(), args);
});
