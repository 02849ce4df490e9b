// A service binding. Its `fetch` uses an HTTP link to the other Worker, and its other methods use a link for calls.
import * as rpc from "workers:events/rpc@0.1.0";
import { define } from "../runtime/hooks.ts";
import { fetchThrough, privateHosts } from "../runtime/web/fetch.ts";
import { call } from "../src/host.ts";
import { link } from "../src/links.ts";
import { HAS_THROWN, following } from "./edge.ts";
import { decode, encode } from "./values.ts";

/** As on workerd, a member of a pending result is the promise of that member. */
function pipelined(result: Promise<unknown>): unknown {
  const get = (_: object, key: string | symbol) => {
    if (typeof key === "symbol") return key === Symbol.dispose ? () => undefined : undefined;
    if (key === "then" || key === "catch" || key === "finally") return result[key].bind(result);
    return pipelined(result.then((value) => (value as Record<string, unknown>)[key]));
  };
  return new Proxy({}, { get });
}

export function bind(name: string, entrypoint = "default"): object {
  const target = link(name);
  // The host prefers the link that a URL names, and a Worker often passes on a URL that its client has chosen.
  for (const domain of ["", ".internal", ".spin.internal"]) privateHosts.add(name + domain);

  async function callMethod(method: string, args: unknown[]): Promise<unknown> {
    const text = await encode(args);
    const outcome = decode(call(() => rpc.call(entrypoint, method, text), target, ["workers:events/rpc"])) as
      { value: unknown } | { error: unknown };
    if ("error" in outcome) throw outcome.error;
    // Code disposes of each result with `using`, because it could contain stubs on workerd.
    define(Object(outcome.value), Symbol.dispose, () => undefined);
    return outcome.value;
  }

  async function fetch(...args: [Request, RequestInit?]): Promise<Response> {
    const request = new Request(...args);
    // The callee takes a request with this header for a request of a client.
    request.headers.delete("x-forwarded-for");
    // A header that named the entrypoint could also come from the callee's public route.
    if (entrypoint !== "default") return following((sent) => callMethod("fetch", [sent]) as Promise<Response>, request);
    const response = await fetchThrough((send) => target.use(["wasi:http/outgoing-handler"], send), [request]);
    if (response.headers.has(HAS_THROWN))
      throw new Error(`the Worker behind the link ${name} has thrown an exception, which its log shows`);
    return response as unknown as Response;
  }

  const members = { fetch, then: undefined, toJSON: undefined };
  const methodOf = (method: string) =>
    Object.assign((...args: unknown[]) => pipelined(callMethod(method, args)), {
      then(): never {
        throw new TypeError(`Weft cannot read the property ${method} of another Worker: make it a method`);
      },
    });
  return new Proxy(members, {
    get: (_, key) => (typeof key === "symbol" || key in members ? Reflect.get(members, key) : methodOf(key)),
  });
}
