// Adds `Response.prototype.clone`.
import { define } from "../runtime/hooks.ts";

const READERS = ["arrayBuffer", "blob", "formData", "json", "text"] as const;
const NO_BODY = [101, 103, 204, 205, 304];

/** Returns a response with the head of `original`. */
export function withBody(original: Response, body: ReadableStream | null): Response {
  const { status, statusText, headers, url, redirected } = original;
  const response = new Response(NO_BODY.includes(status) ? null : body, { status, statusText, headers });
  define(response, "url", url);
  define(response, "redirected", redirected);
  return response;
}

/** The responses whose own stream was split, each with the response that now holds its half. */
export const replacements = new WeakMap<Response, Response>();

define(Response.prototype, "clone", function clone(this: Response): Response {
  if (this.bodyUsed || this.body?.locked) throw new TypeError("a response cannot be cloned after its body was read");
  if (!this.body) return withBody(this, null);
  const [own, copy] = this.body.tee().map((half) => withBody(this, half));
  // The engine cannot give a response another stream, so the response delegates to a second response from now on.
  replacements.set(this, own);
  for (const name of READERS) define(this, name, () => own[name]());
  for (const name of ["body", "bodyUsed"] as const) {
    Object.defineProperty(this, name, { configurable: true, get: () => own[name] });
  }
  return copy;
});

// The engine sends the original stream of a response, whatever its properties say.
const events = (self as unknown as ServiceWorkerGlobalScope).addEventListener;
define(self, "addEventListener", (type: string, listener: (event: FetchEvent) => unknown, ...options: []) => {
  const relay = (event: FetchEvent) => {
    const respond = event.respondWith.bind(event);
    const current = (response: Response) => (replacements.has(response) ? withBody(response, response.body) : response);
    define(event, "respondWith", (response: Response | Promise<Response>) =>
      respond(response instanceof Response ? current(response) : Promise.resolve(response).then(current)),
    );
    return listener(event);
  };
  Reflect.apply(events, self, [type, type === "fetch" ? relay : listener, ...options]);
});
