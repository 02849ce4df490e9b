// The last step of the top-level code: serves the app's default export, and does the work that would otherwise be
// repeated in each request. Every request starts from the state of the build, so each is the app's first request.
import { environment } from "./environment.ts";
import { hooks } from "./hooks.ts";

interface App {
  fetch(request: Request, env: object, event?: FetchEvent): Response | Promise<Response>;
  /** The router of a Hono app. */
  router?: { match?(method: string, path: string): unknown; activeRouter?: object };
  routes?: { method: string; path: string }[];
}

interface Context {
  req: { path: string; method: string; query(name: string): unknown; header(name: string): unknown };
  text(text: string): Response;
  json(value: unknown): Response;
}

interface Hono extends App {
  use(path: string, middleware: (context: Context, next: () => Promise<void>) => Promise<void>): void;
  get(path: string, handler: (context: Context) => Response | Promise<Response>): void;
}

function failed(error: unknown): Response {
  hooks.report(error);
  return new Response("Internal Server Error", { status: 500 });
}

function respond(app: App, request: Request, event?: FetchEvent): Response | Promise<Response> {
  try {
    const response = app.fetch(request, environment, event);
    if (response instanceof Response) return response;
    return Promise.resolve(response).then(
      (value: unknown) => (value instanceof Response ? value : failed(new TypeError("fetch() returned no Response"))),
      failed,
    );
  } catch (error) {
    return failed(error);
  }
}

/** Builds Hono's routers, and sends requests through a separate app. None of the user's handlers run. */
async function warm(app: App): Promise<void> {
  for (const method of new Set(["GET", ...(app.routes ?? []).map(({ method }) => method)])) {
    // The engine compiles a regular expression at its first use.
    for (const path of ["/", "/weft/warm"]) app.router?.match?.(method, path);
  }
  // The constructor of another class could be the user's code.
  if (!/^_?Hono\d*$/.test(app.constructor?.name)) return;
  const spare = new (app.constructor as new () => Hono)();
  // The result of `basePath` has Hono's base class, which creates no router.
  const router = app.router?.activeRouter ?? app.router;
  if (!router) return;
  spare.router ??= new (router.constructor as new () => object)();
  spare.use("/json", (_, next) => next());
  spare.get("/json", async (c) => c.json([c.req.query("a"), c.req.header("accept")]));
  spare.get("/*", (c) => c.text(`${c.req.method} ${c.req.path}`));
  for (const path of ["/json?a=1", "/", "/text"]) await respond(spare, new Request(`http://localhost${path}`));
}

export async function finish(module: object): Promise<void> {
  const app = (module as { default?: App }).default;
  if (typeof app?.fetch === "function") {
    (self as unknown as ServiceWorkerGlobalScope).addEventListener("fetch", (event) =>
      event.respondWith(respond(app, event.request, event)),
    );
    await warm(app);
  }
  hooks.isWarming = true;
  for (const warmer of hooks.warmers.splice(0)) warmer();
  hooks.isWarming = hooks.isBuilding = false;
  for (const finisher of hooks.finishers.splice(0)) finisher();
}
