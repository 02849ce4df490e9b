// Passes the host's calls to the handlers of a Worker: requests, ticks of schedules, jobs, and calls of other Workers.
import { env } from "../runtime/environment.ts";
import type { App } from "../runtime/handler.ts";
import { define, hooks } from "../runtime/hooks.ts";
import { warnOfUncalled } from "../runtime/serve.ts";
import { Event, type EventTarget, dispatch, hasListeners } from "../runtime/web/events.ts";
import { HAS_THROWN, adaptRequest, compressed } from "./edge.ts";
import { WorkerEntrypoint } from "./modules/workers.ts";
import { decode, encode } from "./values.ts";

type Members = Record<string, unknown>;
type Handler = (...args: unknown[]) => unknown;

/** The parts that only some Workers have. Their modules set these members. */
export const optional: {
  /** Answers a request from the static assets, or leaves it to the Worker. */
  assets?(request: Request, hasCode: boolean): Promise<Response | undefined>;
  deliver?(message: never, handle: (batch: object) => Promise<unknown>): Promise<void>;
} = {};

/** Another Worker cannot call these members. */
const RESERVED = ["alarm", "connect", "ctx", "email", "env", "queue", "scheduled", "tail"];

/** Runs `action`, and then waits for the promises of `waitUntil`. If `isStrict`, their failure is also the failure of `action`. */
async function withContext<T>(action: (context: object) => T, isStrict: boolean): Promise<Awaited<T>> {
  const [pending, failures]: unknown[][] = [[], []];
  const fail = (error: unknown) => (hooks.report(error), failures.push(error));
  const waitUntil = (promise: unknown) => void pending.push(Promise.resolve(promise).catch(fail));
  let result: Awaited<T>;
  try {
    result = await action((hooks.context = { waitUntil, ...{ passThroughOnException() {}, props: {} } }));
  } finally {
    while (pending.length > 0) await pending.pop();
  }
  if (isStrict && failures.length > 0) throw failures[0];
  return result;
}

const isClass = (entry: unknown): entry is typeof WorkerEntrypoint =>
  Object(entry).prototype instanceof WorkerEntrypoint;

/** A class gets `env` and the context in its constructor, and an object gets them after the first argument. */
function invoke(entry: unknown, name: string, args: unknown[], context: object): unknown {
  const target = (isClass(entry) ? new entry(context, env) : Object(entry)) as Members;
  const handler = target[name] as Handler;
  if (typeof handler !== "function") throw new TypeError(`the Worker has no handler \`${name}\``);
  return isClass(entry) ? handler.apply(target, args) : handler.call(target, args[0], env, context);
}

/** The bundler gives a script without exports an empty default export. */
const isListening = (entry: unknown, name: string): boolean =>
  !isClass(entry) && !Object(entry)[name] && hasListeners(globalThis, name);

/** Delivers an event to the default export, or to the listeners of a Worker in the older format. */
const deliver = (entry: unknown, name: string, event: object): Promise<unknown> =>
  withContext((context) => {
    if (!isListening(entry, name)) return invoke(entry, name, [event], context);
    // A listener's exception would otherwise only be logged.
    addEventListener("error", ({ error }) => hooks.context?.waitUntil(Promise.reject(error)), { once: true });
    return dispatch(globalThis as unknown as EventTarget, Object.assign(new Event(name), event, context), true);
  }, true);

/** Returns the response of a Worker in the older format. */
function askListeners(request: Request, context: object): unknown {
  let response: unknown;
  const event: Event = Object.assign(new Event("fetch"), {
    request,
    respondWith: (given: unknown) => ((response = given), event.stopImmediatePropagation()),
    waitUntil: (promise: Promise<unknown>) => (context as FetchEvent).waitUntil(promise),
    passThroughOnException() {},
  });
  dispatch(globalThis as unknown as EventTarget, event, true);
  return response;
}

/** As on workerd, a caller reaches the methods of a class, but not the fields of its instance. */
function callMethod(entry: unknown, method: string, args: unknown[], context: object): unknown {
  const isPublic = isClass(entry) ? method in entry.prototype : Object.hasOwn(Object(entry), method);
  if (method !== "fetch" && (!isPublic || RESERVED.includes(method) || method in Object.prototype))
    throw new TypeError(`The RPC receiver does not implement the method "${method}".`);
  if (!isClass(entry) && args.length > 1)
    throw new TypeError(`${method} takes one argument, because it is not a method of a WorkerEntrypoint`);
  return invoke(entry, method, args, context);
}

function check(entry: unknown, events: string[]): void {
  warnOfUncalled(isClass(entry) ? entry.prototype : entry, events, "the Worker's configuration has no such trigger");
  for (const name of isClass(entry) ? [] : events) {
    if (!Object(entry)[name] && !hasListeners(globalThis, name))
      console.warn(
        `warning: the Worker's configuration has a trigger for \`${name}\`, but the Worker has no such handler`,
      );
  }
}

/** Returns the handler of requests and the exported interfaces, for the Worker's first module. */
export function exportsOf(
  module: Members,
  crons: string[],
): { served: App; crons: object; queue: object; rpc: object } {
  const entry = module.default;
  if (hooks.isBuilding)
    check(entry, [...(crons.length > 0 ? ["scheduled"] : []), ...(optional.deliver ? ["queue"] : [])]);
  const tick = (cron: string) => () =>
    deliver(entry, "scheduled", { cron, scheduledTime: Date.now() - (Date.now() % 60_000), noRetry() {} });
  const listens = isListening(entry, "fetch");
  const hasCode = listens || entry !== undefined;
  async function fetch(request: Request, _: object, context: object): Promise<Response> {
    adaptRequest(request);
    const asset = optional.assets && (await optional.assets(request, hasCode));
    try {
      return (
        asset ??
        compressed(
          (await (listens ? askListeners(request, context) : invoke(entry, "fetch", [request], context))) as Response,
        )
      );
    } catch (error) {
      if (request.headers.has("x-forwarded-for")) throw error;
      hooks.report(error);
      return new Response(null, { status: 500, headers: { [HAS_THROWN]: "true" } });
    }
  }
  async function call(entrypoint: string, method: string, args: string): Promise<string> {
    try {
      return await withContext(
        async (context) =>
          encode({ value: await callMethod(module[entrypoint], method, decode(args) as unknown[], context) }),
        false,
      );
    } catch (error) {
      hooks.report(error);
      return encode({ error });
    }
  }
  return {
    served: { fetch, asksListeners: true } as unknown as App,
    crons: Object.fromEntries(crons.map((cron, at) => [`cron${at + 1}`, tick(cron)])),
    queue: { deliver: (message: never) => optional.deliver?.(message, (batch) => deliver(entry, "queue", batch)) },
    rpc: { call },
  };
}

/** Makes the bindings globals, as a Worker without a default export expects them. */
export function exposeBindings(): void {
  for (const name of Object.keys(env)) {
    Object.defineProperty(globalThis, name, {
      configurable: true,
      get: () => env[name],
      set: (value) => define(globalThis, name, value),
    });
  }
}
