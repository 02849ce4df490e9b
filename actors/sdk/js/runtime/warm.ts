// Does the work during the build that would otherwise be repeated in each request. Every request starts from the state of the
// build, so each is the app's first request.
import { type App, Exchange } from "./handler.ts";
import { hooks } from "./hooks.ts";
import { encoder } from "./wasi/core.ts";
import { setResult } from "./wasi/packed.ts";
import { incomingRequest } from "./web/request.ts";
import { Response } from "./web/response.ts";

export interface Routed extends App {
  /** The router of a Hono app. */
  router?: { match?(method: string, path: string): unknown; activeRouter?: object };
  routes?: { method: string; path: string }[];
}

interface Context {
  req: {
    path: string;
    method: string;
    param(name: string): unknown;
    query(name: string): unknown;
    header(name: string): unknown;
    json(): Promise<unknown>;
  };
  text(text: string): Response;
  json(value: unknown): Response;
}

interface Hono extends Routed {
  use(path: string, middleware: (context: Context, next: () => Promise<void>) => Promise<void>): void;
  get(path: string, handler: (context: Context) => Response | Promise<Response>): void;
  post(path: string, handler: (context: Context) => Promise<Response>): void;
}

/** The objects of the warm-up. The engine collects garbage after the build, and would forget their layouts with them. */
const kept: unknown[] = [];

/** Runs `action` while the imports return zeros. */
function withoutHost<T>(action: () => T): T {
  hooks.isWarming = true;
  try {
    return action();
  } finally {
    hooks.isWarming = false;
  }
}

/** Creates the exchange for a packed request. `target` is a path, which a body may follow after a space. */
function packedExchange(target: string): Exchange {
  const [path, body] = target.split(" ");
  const packed = encoder.encode(`${body ? "POST" : "GET"} http://localhost${path}\0accept\n*/*\n\0${body ?? ""}`);
  const at = hooks.allocate(0, 0, 4, 8 + packed.length);

  new Uint8Array(hooks.memory.buffer, at + 8).set(packed);
  setResult(at, at, 0);
  return new Exchange(incomingRequest(0, at + 8, packed.length), 0, at);
}

/** Takes a request through the SDK and through `app`, which must be the SDK's own. */
function exchangeWith(app: App, target: string, isPacked: boolean): Promise<void> | undefined {
  const exchange = withoutHost(() =>
    isPacked ? packedExchange(target) : new Exchange(incomingRequest(0, 0, 0), 0, 0),
  );
  let response: unknown;
  const fetch: App["fetch"] = (request, env, event) => (response = app.fetch(request, env, event));
  kept.push(exchange, exchange.start({ fetch }, false));
  // The exchange never ends, because that would use up the report of rejections.
  exchange.unfinished = Infinity;
  const send = (sent: unknown) =>
    withoutHost(() => {
      kept.push(sent, exchange.request.headers);
      if (isPacked) exchange.pack(sent as Response);
      else exchange.send(sent);
    });
  return response instanceof Promise ? response.then(send) : void send(response);
}

/** Runs `action` now, and again after the engine's last collection of garbage, which empties its caches. */
function warmTwice(action: () => unknown): unknown {
  const result = action();
  // Promise jobs cannot run at that time.
  if (!(result instanceof Promise)) hooks.finishers.unshift(action);
  return result;
}

const warmWith = (app: App, target: string, isPacked = true) => warmTwice(() => exchangeWith(app, target, isPacked));

/** Builds Hono's routers, and sends requests through a separate app. None of the user's handlers run. */
async function warmApp(app: Routed): Promise<void> {
  for (const isPacked of [false, true]) {
    const init = { headers: { "content-type": "text/plain " }, status: 201 };
    await warmWith({ fetch: () => new Response("", init) }, "/", isPacked);
    await warmWith({ fetch: () => new Response("") }, "/", isPacked);
  }
  for (const method of new Set(["GET", ...(app.routes ?? []).map(({ method }) => method)])) {
    // The engine compiles a regular expression at its first use.
    for (const path of ["/", "/weft/warm"]) warmTwice(() => app.router?.match?.(method, path));
  }
  // The constructor of another class could be the user's code.
  if (!/^_?Hono\d*$/.test(app.constructor?.name)) return;
  const spare = new (app.constructor as new () => Hono)();
  // The result of `basePath` has Hono's base class, which creates no router.
  const router = app.router?.activeRouter ?? app.router;
  if (!router) return;
  spare.router ??= new (router.constructor as new () => object)();
  spare.use("/json", (_, next) => next());
  spare.get("/json", async (c) => (kept.push(c), c.json([c.req.query("a"), c.req.header("accept")])));
  spare.get("/sync/:id", (c) => (kept.push(c), c.json({ id: c.req.param("id") })));
  spare.get("/text/*", (c) => (kept.push(c), c.text(`${c.req.method} ${c.req.path}`)));
  spare.post("/body", async (c) => (kept.push(c), c.json(await c.req.json())));
  for (const target of ['/body {"a":1}', "/json?a=1", "/sync/1", "/text/a"]) await warmWith(spare, target);
}

export async function warm(app: Routed | undefined): Promise<void> {
  if (app) await warmApp(app);
  for (const warmer of hooks.warmers.splice(0)) warmTwice(() => withoutHost(warmer));
  // Each invocation ends with a look into the set of rejected promises.
  warmTwice(() => new Set([1]).values().next());
  hooks.finishers.push(() => (hooks.context = undefined));
}
