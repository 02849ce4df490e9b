// Adds `Response.prototype.clone`, and breaks off a response whose stream fails.
import { exit } from "wasi:cli/exit@0.2.10";
import { define, hooks } from "../runtime/hooks.ts";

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

/** The responses that were created from a stream. Reading `body` to find out would turn every body into a stream. */
const streamed = new WeakSet<Response>();
define(
  globalThis,
  "Response",
  new Proxy(Response, {
    construct(target, args: [BodyInit?, ResponseInit?], kind) {
      const response = Reflect.construct(target, args, kind);
      if (args[0] instanceof ReadableStream) streamed.add(response);
      return response;
    },
  }),
);

/**
 * Returns a stream that ends the call if `body` fails. The engine would finish the response normally, and the client
 * would take a part of the body for the whole.
 */
function guarded(body: ReadableStream): ReadableStream {
  const reader = body.getReader();
  return new ReadableStream({
    pull: (controller) =>
      reader.read().then(
        ({ done, value }) => (done ? controller.close() : controller.enqueue(value)),
        (error: unknown) => {
          hooks.report(error);
          exit({ tag: "err", val: undefined });
        },
      ),
    cancel: (reason) => reader.cancel(reason),
  });
}

/** Returns the response to send. The engine sends the original stream of a response, whatever its properties say. */
function current(response: Response): Response {
  const body = (streamed.has(response) || replacements.has(response)) && response.body;
  return body ? withBody(response, guarded(body)) : response;
}

const events = (self as unknown as ServiceWorkerGlobalScope).addEventListener;
define(self, "addEventListener", (type: string, listener: (event: FetchEvent) => unknown, ...options: []) => {
  const relay = (event: FetchEvent) => {
    const respond = event.respondWith.bind(event);
    define(event, "respondWith", (response: Response | Promise<Response>) =>
      respond(response instanceof Response ? current(response) : Promise.resolve(response).then(current)),
    );
    return listener(event);
  };
  Reflect.apply(events, self, [type, type === "fetch" ? relay : listener, ...options]);
});
