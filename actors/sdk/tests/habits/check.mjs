// Runs under `weft test`, with the variable POSTGRES.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import values from "./values.cjs";

const { POSTGRES, WEFT_URL } = process.env;
const get = (path) => fetch(WEFT_URL + path);
const textOf = async (path) => (await get(path)).text();

async function until(isDone) {
  for (let tries = 0; !(await isDone()); tries++) {
    assert.ok(tries < 200, `${isDone}`);
    await setTimeout(50);
  }
}

for (const path of ["/node/express", "/node/fastify", "/asgi/limited"]) {
  test(`the store that the warning shows limits ${path}`, async () => {
    const status = async () => (await get(path)).status;
    assert.deepEqual([await status(), await status(), await status()], [200, 200, 429]);
  });
}

test("the store that the error shows keeps a session", async () => {
  const cookie = (await get("/node/visits")).headers.get("set-cookie").split(";")[0];
  for (const visits of [2, 3])
    assert.equal(await (await fetch(`${WEFT_URL}/node/visits`, { headers: { cookie } })).json(), visits);
});

test("pg refuses to promise TLS", async () => assert.match(await textOf("/node/ssl"), /add `sslmode` to the provider/));

test("requests repeats a request as often as its adapter says, and a POST only on request", async (context) => {
  let count = 0;
  const server = createServer((_, response) => response.writeHead(++count % 3 ? 503 : 200).end()).listen(
    0,
    "127.0.0.1",
  );
  context.after(() => server.close().closeAllConnections());
  await once(server, "listening");

  const ask = (method, retries) => textOf(`/plain?port=${server.address().port}&method=${method}&retries=${retries}`);
  assert.deepEqual([await ask("GET", 2), count], ["200", 3]);
  assert.deepEqual([await ask("POST", 2), count], ["503", 4]);
  count = 0;
  assert.deepEqual([await ask("GET", 1), count], ["RetryError", 2]);
});

test("requests refuses the project's own authorities, because the host would trust others too", async () => {
  assert.equal(await textOf("/plain?verify=ca.pem"), "ValueError");
  assert.equal(await textOf("/plain?verify=public"), "ConnectionError");
});

test("that store forgets the requests that the limiter skips", async () => {
  const statuses = [];
  for (const status of [200, 200, 200, 401, 401, 200]) {
    statuses.push((await get(`/node/status/${status}`)).status);
    // The limiter forgets a request after its response.
    await setTimeout(300);
  }
  assert.deepEqual(statuses, [200, 200, 200, 401, 401, 429]);
});

test("pg runs a statement of 2 MB, and refuses a temporary table that hides a lasting one", async () => {
  const run = async (body) => (await fetch(`${WEFT_URL}/node/sql`, { method: "POST", body })).json();
  await new pg.Pool({ connectionString: POSTGRES, allowExitOnIdle: true }).query("CREATE TABLE wide (words text[])");

  assert.equal(
    await run(`INSERT INTO wide VALUES ${Array(20_000).fill(`(ARRAY[${Array(10).fill("'abcdefg'")}])`)}`),
    20_000,
  );
  assert.match(await run("SELECT * INTO TEMP wide FROM wide; SELECT 1"), /the temporary wide would not last/);
  assert.match(await textOf("/asgi/hiding"), /the temporary wide would not last/);
});

test("modules and types give the values of Node.js", async () => {
  assert.equal(await textOf("/node/values"), JSON.stringify(await values(POSTGRES)));
});

test("formats without a locale need no polyfills", async () => {
  assert.deepEqual(JSON.parse(await textOf("/node/locale")), ["1/1/1970, 12:00:00 AM", "1,234.568"]);
});

test("Drizzle gets the arrays and the JSON of its schema, also from 1,000 rows", async () => {
  await new pg.Pool({ connectionString: POSTGRES, allowExitOnIdle: true }).query(
    "CREATE TABLE items (flags bool[], tags text[], grid int[][], documents jsonb[], digits jsonb, settings jsonb, at point)",
  );
  const item = {
    flags: [true, false, null],
    tags: ["NULL", 'a\\"b', "", null],
    grid: [[1], [2]],
    documents: [{ text: 'a"b' }],
    digits: "123",
    settings: null,
    at: [1, 2],
  };
  const insert = async (rows) => {
    const options = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(rows) };
    return (await fetch(`${WEFT_URL}/node/items`, options)).json();
  };

  assert.deepEqual(await insert([item]), [item]);
  assert.deepEqual((await insert([{ settings: '{"a":1}' }]))[0].settings, { a: 1 });
  assert.equal((await insert(Array(1000).fill({ digits: 1, at: [1, 2] }))).length, 1000);
});

test("psycopg reads all types", async () => {
  assert.equal(await textOf("/asgi/types"), "('(1,2)', datetime.time(12, 30, tzinfo=datetime.timezone.utc))");
});

test("a package can hash passwords although the project never mentions an algorithm", async () => {
  assert.match(await textOf("/plain?hash=1"), /^\$argon2id\$/);
});

test("work in Python finishes after the response, or the log names it", async () => {
  assert.equal(await textOf("/plain"), "accepted");
  for (const path of ["/asgi", "/asgi/queue"]) assert.equal((await get(path)).status, 200);

  for (const key of ["task", "timer", "asgi", "queue"])
    await until(async () => (await textOf(`/plain?read=${key}`)) === "written");
  await until(() => /the task remind in asgi\/app.py:\d+ is cancelled/.test(execFileSync("weft", ["logs"])));
  await until(() => /the timer .* is cancelled/.test(execFileSync("weft", ["logs"])));
  await until(() => /ValueError: the mail was refused/.test(execFileSync("weft", ["logs"])));
});
