// Makes `fetch` follow redirects, and decompress responses.
import { define } from "../runtime/hooks.ts";
import { withBody } from "./response.ts";

const REDIRECTS = [301, 302, 303, 307, 308];
const REDIRECTS_MAX = 20;
const BODY_HEADERS = ["content-encoding", "content-language", "content-length", "content-location", "content-type"];
const CREDENTIALS = ["authorization", "cookie", "host", "proxy-authorization"];

const send = globalThis.fetch;

// The engine ignores the option `redirect` of a request.
const modes = new WeakMap<object, RequestRedirect | undefined>();
Object.defineProperty(Request.prototype, "redirect", {
  configurable: true,
  get(this: Request) {
    return modes.get(this) ?? "follow";
  },
});
define(
  globalThis,
  "Request",
  new Proxy(Request, {
    construct(target, args: [RequestInfo, RequestInit?], kind) {
      const request = Reflect.construct(target, args, kind);
      const mode = args[1]?.redirect ?? modes.get(args[0] as object);
      return mode ? (modes.set(request, mode), request) : request;
    },
  }),
);

function decompressed(response: Response): Response {
  const encoding = response.headers.get("content-encoding")?.trim().toLowerCase().replace(/^x-/, "");
  if (encoding !== "gzip" && encoding !== "deflate") return response;
  const plain = withBody(response, response.body?.pipeThrough(new DecompressionStream(encoding)) ?? null);
  // A handler that passes the response on would otherwise describe a body that it does not send.
  for (const name of ["content-encoding", "content-length"]) plain.headers.delete(name);
  return plain;
}

define(globalThis, "fetch", async function fetch(input: RequestInfo | URL, init: RequestInit = {}): Promise<Response> {
  let request = new Request(input instanceof URL ? input.href : input, init);
  const { redirect, signal } = request;
  // A stream can be sent only once.
  let body =
    init.body instanceof ReadableStream ? undefined : (init.body ?? (input instanceof Request ? undefined : null));
  for (let count = 0; ; count++) {
    const { url, method, headers: sent } = request;
    const headers = new Headers(sent);
    const response = await send(request);
    const location = REDIRECTS.includes(response.status) ? response.headers.get("location") : null;
    if (location === null || redirect === "manual") {
      define(response, "redirected", count > 0);
      return method === "HEAD" || [204, 304].includes(response.status) ? response : decompressed(response);
    }
    const next = new URL(location, url);
    if (redirect === "error") throw new TypeError(`${url} redirects, but the request has redirect: "error"`);
    if (count === REDIRECTS_MAX) throw new TypeError(`the request was redirected more than ${REDIRECTS_MAX} times`);
    if (!/^https?:$/.test(next.protocol)) throw new TypeError(`${url} redirects to a URL that is not HTTP`);
    const becomesGet = response.status === 303 ? method !== "HEAD" : response.status < 303 && method === "POST";
    if (becomesGet || method === "GET" || method === "HEAD") body = null;
    if (body === undefined) {
      throw new TypeError(
        `${url} redirects, but the body cannot be sent again: pass a string or bytes as \`body\` to fetch`,
      );
    }
    if (becomesGet) BODY_HEADERS.forEach((name) => headers.delete(name));
    // Each encoding of a form has a new boundary.
    if (body instanceof FormData) headers.delete("content-type");
    if (next.origin !== new URL(url).origin) CREDENTIALS.forEach((name) => headers.delete(name));
    request = new Request(next.href, { method: becomesGet ? "GET" : method, headers, body, signal });
  }
});
