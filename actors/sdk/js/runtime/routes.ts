// Reports the route that Hono or Express has matched, before its handler runs. tools/plugins.js adds the calls to those packages.
import { hooks } from "./hooks.ts";
import { routeReport, sendRoute } from "./wasi/reports.ts";

interface HonoHandler {
  length: number;
  /** Set on the handler with which `mount` passes requests to another app. */
  weftMount?: true;
  __COMPOSED_HANDLER?: HonoHandler;
}

interface HonoRoute {
  method: string;
  path: string;
  handler: HonoHandler;
}

/** The event of the request whose route Hono has matched. An app that then sends a request to itself keeps that route. */
let routed: unknown;
/** Set while that route is a mount: its whole pattern, its pattern in the outer app, and the path that this app has seen. */
let mount: { whole: string; outer: string; path: string } | undefined;

/**
 * The route is that of the first handler which takes no `next`. Otherwise it is that of the last handler which is no middleware
 * for all methods and a wildcard.
 */
export function noteHono([matches]: [[[unknown, HonoRoute]][]], path: string): void {
  if (routed !== hooks.context) mount = undefined;
  else if (!mount) return;
  if (hooks.isBuilding && !hooks.isWarming) return;
  let found: HonoRoute | undefined;
  let isMount = false;
  for (let at = 0; at < matches.length; at++) {
    const route = matches[at][0][1];
    const handler = route.handler.__COMPOSED_HANDLER ?? route.handler;
    isMount = handler.weftMount === true;
    const isFinal = handler.length < 2 || isMount;
    if (isFinal || route.method !== "ALL" || !route.path.endsWith("*")) found = route;
    if (isFinal) break;
  }
  if (!found) return;
  // With `replaceRequest: false`, a mounted app sees the same path as the outer app.
  const prefix = mount ? (path === mount.path ? mount.outer : mount.whole) : "";
  const pattern = prefix && found.path === "/" ? prefix : prefix + found.path;
  routed = hooks.context;
  mount = isMount ? { whole: pattern.replace(/\/?\*$/, ""), outer: prefix, path } : undefined;
  sendRoute(routeReport(pattern));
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
  hooks.isPacked = true;
  noteHono([[[[null, { method: "GET", path: "/", handler: () => {} }]]]], "/");
  hooks.isPacked = false;
  routed = null;
});
