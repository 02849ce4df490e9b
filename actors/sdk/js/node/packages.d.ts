// These packages have no types of their own, and imitate modules of Node.

declare module "events/events.js" {
  export { default } from "node:events";
}
declare module "readable-stream" {
  export { default } from "node:stream";
}
declare module "util/util.js" {
  const util: typeof import("node:util");
  export default util;
}
declare module "assert/build/internal/util/comparisons.js" {
  const comparisons: Pick<typeof import("node:util"), "isDeepStrictEqual">;
  export default comparisons;
}
declare module "unenv/node/events" {
  export { addAbortListener, getEventListeners, on, once } from "node:events";
}
declare module "unenv/node/internal/http/constants" {
  export { METHODS, STATUS_CODES, maxHeaderSize } from "node:http";
}
declare module "unenv/node/zlib" {
  export { constants } from "node:zlib";
  export const codes: object;
}
declare module "path-browserify" {
  export { default } from "node:path";
}
declare module "unenv/node/url" {
  export { default } from "node:url";
}

declare module "wasi:otel/*";
