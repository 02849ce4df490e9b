// Reports the route that Hono or Express has matched, before its handler runs. tools/plugins.js adds the calls to those packages.
import { hooks } from "./hooks.ts";
import { routeReport, sendRoute } from "./wasi/reports.ts";

interface HonoRoute {
  method: string;
  path: string;
  handler: { length: number; __COMPOSED_HANDLER?: { length: number } };
}

/** The event of the request whose route Hono has matched. An app that then sends a request to itself keeps that route. */
let routed: unknown;

/** The route is that of the first handler which takes no `next`, or else of the last handler for the request's method. */
export function noteHono([matches]: [[[unknown, HonoRoute]][]]): void {
  if (routed === hooks.context || (hooks.isBuilding && !hooks.isWarming)) return;
  let found: HonoRoute | undefined;
  for (let at = 0; at < matches.length; at++) {
    const route = matches[at][0][1];
    const isFinal = (route.handler.__COMPOSED_HANDLER ?? route.handler).length < 2;
    if (isFinal || route.method !== "ALL") found = route;
    if (isFinal) break;
  }
  if (!found) return;
  routed = hooks.context;
  sendRoute(routeReport(found.path));
}

interface ExpressLayer {
  /** The pattern with which the layer was added. */
  weftPattern: unknown;
  route?: { path: unknown };
}

interface Mounts {
  /** The pattern at which each router is mounted. A router makes one function `next` for each request. */
  ofRouters: Map<unknown, string>;
  /** The pattern of the layer that the request has entered last. */
  entered: string;
}

const mounts = new WeakMap<object, Mounts>();

export function noteExpress(layer: ExpressLayer, request: object, next: unknown): void {
  if (hooks.isBuilding) return;
  let known = mounts.get(request);
  if (!known) mounts.set(request, (known = { ofRouters: new Map(), entered: "" }));
  const prefix = known.ofRouters.get(next) ?? known.entered;
  known.ofRouters.set(next, prefix);
  known.entered = layer.route ? prefix : prefix + String(layer.weftPattern).replace(/\/$/, "");
  if (!layer.route) return;
  const path = String(layer.route.path);
  sendRoute(routeReport(prefix && path === "/" ? prefix : prefix + path));
}

hooks.warmers.push(() => {
  routed = null;
  noteHono([[[[null, { method: "GET", path: "/", handler: () => {} }]]]]);
  routed = null;
});
