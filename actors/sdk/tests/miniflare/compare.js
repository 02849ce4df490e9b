// Runs under `weft test`. Sends the same requests to a Worker on Weft and on Miniflare, and compares the answers.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { convertV4MiniflareOptions, Miniflare } from "miniflare";

const consumer = { maxBatchSize: 1, maxBatchTimeout: 0 };
const options = convertV4MiniflareOptions({
  name: "bindings",
  modules: ["worker", "outcomes", "stores"].map((name) => ({ type: "ESModule", path: `src/${name}.js` })),
  compatibilityDate: "2026-04-01",
  cf: false,
  bindings: { TEXT: "é ${not} $a", TABLE: { list: [1, true] }, OFF: false, API_KEY: "open $HOME sesame" },
  kvNamespaces: ["KV", "LOG"],
  d1Databases: ["DB"],
  r2Buckets: ["R2"],
  assets: {
    directory: "public",
    binding: "ASSETS",
    routerConfig: { has_user_worker: true },
    assetConfig: { not_found_handling: "404-page" },
  },
  queueProducers: { QUEUE: "work" },
  queueConsumers: { work: { ...consumer, maxRetries: 1, deadLetterQueue: "failed" }, failed: consumer },
  serviceBindings: { SELF: "bindings", TOOLS: { name: "bindings", entrypoint: "Tools" } },
});
const miniflare = new Miniflare(options);
after(() => miniflare.dispose());
const servers = [process.env.WEFT_URL, (await miniflare.ready).origin];

async function ask(server, path, { method, ...headers } = {}) {
  const sent = request(server, { path, method, headers: { host: "app.test", ...headers }, agent: false });
  const [response] = await once(sent.end(), "response");
  const { location, etag, "content-type": type, "cache-control": caching, "x-a": added } = response.headers;
  return { status: response.statusCode, location, type, caching, added, hasTag: !!etag, body: await text(response) };
}

await (await miniflare.getD1Database("DB")).exec(readFileSync("migrations/0001_items.sql", "utf8"));

const askBoth = (...args) => Promise.all(servers.map((server) => ask(server, ...args)));
for (const name of JSON.parse((await ask(servers[0], "/probe")).body)) {
  test(name, async () => {
    const answers = await askBoth(`/probe/${name}`);
    assert.deepEqual(
      answers.map(({ status }) => status),
      [200, 200],
      answers[1].body,
    );
    assert.deepEqual(...answers.map(({ body }) => JSON.parse(body)));
  });
}

const pages = ["", "/about", "/docs", "/both", "/none"].flatMap((page) =>
  ["", "/", ".html", "/index", "/index.html"].map((ending) => page + ending).filter((path) => path[0] === "/"),
);
const others =
  "/a%20b.js /%61bout?q //about /docs%2Findex.html /docs/none /%ff /_headers /.assetsignore /private/key.txt /private//key.txt /old?q /shown /posts/1/a/b /away//other.test";
const withSortedValues = (answer) => ({ ...answer, added: answer.added?.split(", ").toSorted() });
for (const path of [...pages, ...others.split(" ")]) {
  test(`asset ${path}`, async () => {
    for (const init of [{}, { "sec-fetch-mode": "navigate" }, { method: "POST" }])
      assert.deepEqual(...(await askBoth(path, init)).map(withSortedValues));
  });
}

test("blocks of _headers apply in the order of the file, whereas Miniflare sorts them", async () => {
  const [weft, original] = await askBoth("/docs/");
  assert.deepEqual([weft.added, original.added], ["one, two", "two, one"]);
});

// Miniflare cannot trigger a Worker that has assets.
test("a schedule calls the handler with its own expression", async () => {
  execFileSync("weft", ["schedule", "run", "cron-2"]);
  assert.equal((await ask(servers[0], "/cron")).body, '[["cron","0 3 29 2 * number"]]');
});

test("a body has the encoding that its response announces", async () => {
  for (const name of ["gzip", "br"]) assert.equal(await (await fetch(`${servers[0]}/encoded/${name}`)).text(), "plain");
});

test("an object survives the restore of an older index", async () => {
  await fetch(`${servers[0]}/store/restored`, { method: "PUT", body: "old" });
  execFileSync("weft", ["provider", "backup", "kv", "--to", ".kv.backup"]);
  await fetch(`${servers[0]}/store/restored`, { method: "PUT", body: "new".repeat(1e6) });
  execFileSync("weft", ["provider", "restore", "kv", "--from", ".kv.backup"]);
  const response = await fetch(`${servers[0]}/object/restored`);
  assert.deepEqual([response.headers.get("content-length"), (await response.text()).slice(-6)], ["3000000", "newnew"]);
});

test("an asset is not sent again to a client that has it", async () => {
  const etag = (await fetch(`${servers[0]}/about`)).headers.get("etag");
  const answers = await Promise.all(
    ["/about", "/both"].map((path) => ask(servers[0], path, { "if-none-match": etag })),
  );
  assert.deepEqual(
    answers.map(({ status }) => status),
    [304, 200],
  );
});

test("a client chooses neither its address nor a service binding", async () => {
  assert.equal(
    (await ask(servers[0], "/address", { "cf-connecting-ip": "1", "x-forwarded-for": "2" })).body,
    "127.0.0.1",
  );
  assert.match(
    (await ask(servers[0], "/forward", { host: "service-bindings" })).body,
    /name of a service binding's link/,
  );
});

test("the component contains no secret", () => assert.ok(!readFileSync("build/worker.wasm").includes("sesame")));
