// Does to a Worker's requests and responses what Cloudflare does to them.
import { REDIRECTS_MAX } from "../runtime/web/fetch.ts";
import { add, remove } from "../runtime/web/headers.ts";
import { STATE } from "../runtime/web/idl.ts";
import type { Request as OwnRequest } from "../runtime/web/request.ts";
import { REDIRECTS, type Response as OwnResponse } from "../runtime/web/response.ts";

/** Workers trust these headers, because no client can set them on Cloudflare. */
const OF_CLOUDFLARE = /^cf-(access-authenticated-|connecting-|ip|worker$)/;

export function adaptRequest(request: Request): void {
  const { [STATE]: state, headers } = request as unknown as OwnRequest;
  // A Worker that passes its request on also passes a redirect back to its client.
  state.redirect = "manual";
  // A Worker often passes this header on, and `fetch` cannot decode other formats.
  const accepted = headers.get("accept-encoding")?.match(/\b(gzip|deflate|identity)\b[^,]*/gi);
  remove(headers[STATE], "accept-encoding");
  if (accepted) add(headers[STATE], "accept-encoding", accepted.join(", "));
  // The last address is the host's peer. Earlier addresses remain only if that peer is a trusted proxy.
  const addresses = headers.get("x-forwarded-for")?.split(/\s*,\s*/);
  if (!addresses) return;
  for (const name of headers[STATE].names.filter((name) => OF_CLOUDFLARE.test(name))) remove(headers[STATE], name);
  add(headers[STATE], "cf-connecting-ip", addresses.at(-2) ?? addresses[0]);
}

/** Returns whether a body has its encoding already. A response inherits that from the response that it gets as its options. */
function isEncoded(response: unknown): boolean {
  const { init, type } = (response as OwnResponse)[STATE];
  return type === "basic" || (init instanceof Response ? isEncoded(init) : Object(init).encodeBody === "manual");
}

/** workerd compresses the body of a response that announces an encoding. The engine has no Brotli, so such a body stays plain. */
export function compressed(response: Response): Response {
  const encoding = response instanceof Response && response.headers.get("content-encoding");
  if ((encoding !== "gzip" && encoding !== "br") || isEncoded(response) || !response.body) return response;
  const copy = new Response(
    encoding === "br" ? response.body : response.body.pipeThrough(new CompressionStream("gzip")),
    response,
  );
  copy.headers.delete(encoding === "br" ? "content-encoding" : "content-length");
  return copy;
}

/** This header of a response tells a service binding that the other Worker has thrown an exception. */
export const HAS_THROWN = "weft-worker-has-thrown";

/** Sends a request to a binding, and follows redirects as `fetch` does. Each redirect leads to the same binding. */
export async function following(send: (request: Request) => Promise<Response>, request: Request): Promise<Response> {
  for (let count = 0; count < REDIRECTS_MAX; count++) {
    const response = await send(request.clone());
    const location =
      request.redirect === "follow" && REDIRECTS.includes(response.status) && response.headers.get("location");
    if (!location) return response;
    const { method, headers, body } = request;
    const becomesGet = response.status === 303 ? method !== "HEAD" : response.status < 303 && method === "POST";
    request = new Request(new URL(location, request.url), becomesGet ? { headers } : { method, headers, body });
  }
  throw new TypeError(`the request was redirected more than ${REDIRECTS_MAX} times`);
}
