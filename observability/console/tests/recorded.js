// Sends mixed, concurrent requests to three hosts that record them, and downloads the recordings to a folder.

import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { shop, threeHosts, until, WEFT, weft } from "./lattice.js";

const CLIENTS = 8;
const [apps, count, folder, postgres, redis] = process.argv.slice(2);
const hosts = await threeHosts();
let sent = 0;

/**
 * Sends a request such as `GET /tags` to the next host, checks its status, and returns its JSON.
 * @param {number} status @param {string} request @param {object} [body] @param {string} [token]
 */
async function api(status, request, body, token) {
  const [method, path] = request.split(" ");
  const response = await fetch(`${hosts[sent++ % hosts.length].http}${path}`, {
    method,
    headers: token ? { authorization: `Token ${token}` } : {},
    body: body instanceof FormData ? body : JSON.stringify(body),
  });
  const text = await response.text();
  assert.equal(response.status, status, `${request}: ${text}`);
  return response.headers.get("content-type")?.includes("json") && JSON.parse(text);
}

async function buy() {
  const lines = [{ product: "rug", quantity: 1 + (sent % 9) }];
  for (const path of ["products", "products/rug", "rule", "sales", "orders"]) await api(200, `GET /api/${path}`);
  await api(404, "GET /api/products/none");
  await api(200, "POST /api/quotes", { lines });
  await api(200, "POST /api/cart", { lines });
  const { id } = await api(201, "POST /api/orders", { customer: randomUUID(), lines });
  await api(200, `GET /api/orders/${id}`);
}

async function blog() {
  const user = { username: randomUUID(), email: `${randomUUID()}@example.com`, password: "correct horse" };
  await api(201, "POST /blog/api/users", { user });
  const { token } = (await api(200, "POST /blog/api/users/login", { user })).user;
  const article = { title: "Größe", description: "d", body: "b", tagList: ["wool"] };
  const path = `/blog/api/articles/${(await api(201, "POST /blog/api/articles", { article }, token)).article.slug}`;
  await api(200, `POST ${path}/favorite`, undefined, token);
  await api(201, `POST ${path}/comments`, { comment: { body: "two\nlines" } }, token);
  await api(401, `DELETE ${path}`);
  for (const list of ["articles?tag=wool", "tags"]) await api(200, `GET /blog/api/${list}`, undefined, token);
  const form = new FormData();
  form.set("avatar", new Blob([randomBytes(100_000)], { type: "image/png" }), "me.png");
  await api(200, `GET /blog${(await api(200, "PUT /blog/api/user/avatar", form, token)).user.image}`);
}

const visits = [buy];
const goods = { capability: "key-value", backend: "redis", config: { url: redis } };
const ledger = { capability: "sql", backend: "postgres", config: { url: postgres, isolation: "read-committed" } };
// A call that runs out of time cannot be judged in a replay, and a busy machine misses the shop's 200 ms.
await shop(hosts[0].http, { goods, ledger }, "record: 100%", (text) => text.replace("200ms", "10s"));
// The first order creates the tables.
await buy();
if (apps.includes("conduit")) {
  const { inProject, project } = await import("./web/project.js");
  inProject([WEFT, "build"]);
  const routes = [{ actor: "api", path: "/blog", stripPrefix: true }];
  const actors = { api: { config: { "welcome-delay-seconds": 0 } } };
  writeFileSync(`${project}/recorded.yaml`, JSON.stringify({ record: "100%", routes, actors }));
  await weft("deploy", `${project}/app.yaml`, "--overlay", `${project}/recorded.yaml`);
  visits.push(blog);
}
await Promise.all(
  Array.from({ length: CLIENTS }, async () => {
    while (sent < Number(count)) for (const visit of visits) await visit();
  }),
);

/** @returns {Promise<Api["RecordingSummary"][]>} */
const listed = async () => JSON.parse(await weft("get", "recordings", "--limit", "5000")).recordings;
const isRequest = (/** @type {Api["RecordingSummary"]} */ { call }) => call.includes(" /") && !call.endsWith("/seed");
await until(`all ${sent} requests are recorded`, async () => (await listed()).filter(isRequest).length === sent);
await weft("replay", "--download", folder, "--keep-credentials", ...(await listed()).map(({ id }) => id));
process.exit();
