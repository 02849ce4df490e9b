// The options of a route, for pairs.js: how a manifest sets each, what a client must then send, and what the option promises.

import assert from "node:assert/strict";

/** The host of the routes, and the host of the page for `cors`, which is another origin on the same site, so browsers send their cookies. */
export const [SITE, OTHER_ORIGIN] = ["api.shop.localhost", "app.shop.localhost"];

/**
 * @typedef {{ status: number, url: string, text: string, headers: Record<string, string> }} Reply
 * @typedef {object} Client Sends requests to one route from a page, with all that the route's options require.
 * @property {string} path The path of the route.
 * @property {(rest?: string, changes?: Needs) => Promise<Reply>} fetch Reads a resource. The status is 0 if the browser fails.
 * @property {() => Promise<string[]>} push Opens a WebSocket and an event stream, and returns what arrives first on each.
 * @property {(name: string) => boolean} has Whether the route has an option.
 * @property {(name: string) => Promise<string>} header A header of a request, as the actor sees it.
 * @typedef {{ method?: string, headers?: Record<string, string>, token?: string | null, host?: string }} Needs
 * @typedef {object} Option
 * @property {"actor" | "files" | "redirect"} [target] The only target that the option works with.
 * @property {object} route Its keys in the manifest.
 * @property {Needs} [needs]
 * @property {(client: Client) => Promise<void>} check
 */

/** @param {Reply} reply @param {...number} statuses */
const assertRejected = ({ status }, ...statuses) =>
  assert([0, ...statuses].includes(status), `the status is ${status}`);

/** @param {{ issuer: string, jwks: string, token: string }} login @returns {Record<string, Option>} */
export const options = ({ issuer, jwks, token }) => ({
  actor: {
    target: "actor",
    route: { actor: "api" },
    check: async ({ fetch }) => assert.match((await fetch()).text, /^(abcd)+$/),
  },
  files: {
    target: "files",
    route: { files: "dist" },
    check: async ({ fetch }) => assert.match((await fetch()).text, /^(abcd)+$/),
  },
  redirect: {
    target: "redirect",
    route: { redirect: "/landing" },
    check: async ({ fetch }) => assert.match((await fetch()).url, /\/landing\b/),
  },
  host: {
    route: { host: SITE },
    check: async ({ fetch }) => assertRejected(await fetch(undefined, { host: OTHER_ORIGIN }), 404),
  },
  // Each route has a path of its own. This option adds a parameter to that path.
  path: { route: {}, check: async ({ fetch }) => assert.equal((await fetch()).status, 200) },
  exact: {
    route: { exact: true },
    check: async ({ fetch }) => assertRejected(await fetch("/below/respond"), 404),
  },
  methods: {
    route: { methods: ["GET"] },
    async check({ fetch }) {
      assert.equal((await fetch(undefined, { method: "HEAD" })).status, 200);
      assertRejected(await fetch(undefined, { method: "PUT" }), 404);
    },
  },
  headers: {
    route: { headers: { "x-tenant": "blue" } },
    needs: { headers: { "x-tenant": "blue" } },
    check: async ({ fetch }) => assertRejected(await fetch(undefined, { headers: { "x-tenant": "red" } }), 404),
  },
  stripPrefix: {
    target: "actor",
    route: { stripPrefix: true },
    async check({ fetch, header, has, path }) {
      // An exact route leaves the actor only the path `/`, where it has no page.
      if (has("exact")) assert.match((await fetch()).text, /^There is nothing here/);
      else assert.equal(await header("x-forwarded-prefix"), path);
    },
  },
  spinHeaders: {
    target: "actor",
    route: { spinHeaders: true },
    async check({ header, has, path }) {
      // The headers describe the request as the actor receives it.
      assert.equal(new URL(await header("spin-full-url")).pathname, `${has("stripPrefix") ? "" : path}/header`);
    },
  },
  fallback: {
    target: "files",
    route: { fallback: "index.html" },
    check: async ({ fetch }) => assert.match((await fetch("/orders/7")).text, /^(abcd)+$/),
  },
  immutable: {
    target: "files",
    route: { immutable: ["data"] },
    async check({ fetch, has }) {
      const expected = `${has("jwt") ? "private" : "public"}, max-age=31536000, immutable`;
      assert.equal((await fetch("/data/a.txt")).headers["cache-control"], expected);
    },
  },
  status: {
    target: "redirect",
    route: { status: 307 },
    async check({ fetch, has }) {
      // Only a redirect that keeps the method carries a POST to a target that rejects it.
      if (!has("methods")) assert.equal((await fetch(undefined, { method: "POST" })).status, 405);
    },
  },
  compress: {
    route: { compress: true },
    async check({ fetch }) {
      // On a busy machine, a response can take as long as a stream.
      for (let tries = 0; (await fetch()).headers["content-encoding"] !== "br"; tries++) assert(tries < 20);
    },
  },
  responseHeaders: {
    route: { responseHeaders: { "content-language": "de" } },
    async check({ fetch, has }) {
      // A script does not see the headers of a redirect that the browser has followed.
      if (!has("redirect")) assert.equal((await fetch()).headers["content-language"], "de");
    },
  },
  cors: {
    route: { cors: { origins: ["*"], exposeHeaders: ["content-encoding"] } },
    check: async ({ fetch }) => assert.notEqual((await fetch()).status, 0),
  },
  rateLimit: {
    route: { rateLimit: { requests: 60, per: "1h", by: "header:x-key" } },
    async check({ fetch }) {
      const key = { headers: { "x-key": crypto.randomUUID() } };
      const replies = await Promise.all(Array.from({ length: 61 }, () => fetch(undefined, key)));
      assert.equal(replies.filter(({ status }) => status === 429).length, 1);
    },
  },
  jwt: {
    route: { jwt: { issuer, jwks, audience: "test" } },
    needs: { token },
    check: async ({ fetch }) => assert.equal((await fetch(undefined, { token: null })).status, 401),
  },
  push: {
    target: "actor",
    route: { push: true },
    check: async ({ push }) => assert.deepEqual(await push(), ["hello", "hello"]),
  },
});
