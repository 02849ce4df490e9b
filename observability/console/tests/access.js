// Which requests `weft console` takes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { json } from "node:stream/consumers";
import { host, start, WEFT, weft } from "./lattice.js";

await assert.rejects(weft("console"), /no host answers/);
const { data } = await host("eu-1");
const { child, next } = start("console", [
  WEFT,
  "console",
  "--data",
  data,
  "--listen",
  "127.0.0.1:0",
  "--allow-host",
  "Console.example",
]);
const link = new URL((await next()).link);
await assert.rejects(weft("console", "--listen", link.host), /--listen/);

/** @param {string} path @param {Record<string, string>} headers @param {string} [body] */
async function ask(path, headers, body) {
  return (await once(request(link.origin + path, { method: body ? "POST" : "GET", headers }).end(body), "response"))[0];
}
const signIn = (/** @type {string} */ link, headers = {}) =>
  ask("/session", headers, JSON.stringify({ code: link.split("=")[1] }));

for (const wrong of ["", "code=", `${link}0`]) assert.equal((await signIn(wrong)).statusCode, 401);
assert.equal((await signIn(link.href, { origin: "http://other.example" })).statusCode, 403);
const answer = await signIn(link.href);
assert.match(answer.headers["set-cookie"][0], /HttpOnly; SameSite=Strict$/);
assert.equal((await signIn(link.href)).statusCode, 401);
const proxied = { host: "console.example", origin: "https://console.example" };
const [other] = (await signIn((await next()).link, proxied)).headers["set-cookie"];
assert.match(other, /; Secure$/);

const session = {
  cookie: `a=b; ${answer.headers["set-cookie"][0]}`,
  "weft-console-key": Object(await json(answer)).key,
};
for (const [changes, status] of /** @type {const} */ ([
  [{}, 200],
  [{ origin: link.origin }, 200],
  [{ host: "localhost:1" }, 200],
  [{ host: "[::1]:1" }, 200],
  [proxied, 200],
  [{ cookie: "" }, 401],
  [{ cookie: other }, 401],
  [{ "weft-console-key": "" }, 401],
  [{ origin: "http://127.0.0.1:1" }, 403],
  [{ origin: "null" }, 403],
  [{ host: "other.example", origin: "http://other.example" }, 403],
])) {
  assert.equal((await ask("/v1/apps", { ...session, ...changes })).statusCode, status, JSON.stringify(changes));
}

child.kill("SIGINT");
assert.deepEqual(await once(child, "exit"), [0, null]);
process.exit();
