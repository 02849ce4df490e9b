// Held connections, with the client `ws`. The argument names the scenario.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { get } from "node:http";
import http2 from "node:http2";
import { deploy, FOLDER, host, NATS, until, weft } from "../lattice.js";
import { connect, measured, publish, pusher } from "./clients.js";

const { http, monitor } = await host("eu-1");

/** The path at which the actor responds with these headers. @param {...string} headers */
const responding = (...headers) => `/respond?body=first%0A&headers=${encodeURIComponent(headers.join("|"))}`;
const STREAM = responding("content-type:text/event-stream", "grip-hold:stream", "grip-channel:news");

async function protocol() {
  await deploy(pusher([{ push: { messageSize: 100_000, ping: "1s" } }, { path: "/plain" }]));
  const { socket, next, ask } = await connect(`${http}/?follow=ended`, {
    headers: { "meta-note": "forged", cookie: "a=1" },
  });
  for (const message of ["", "c:Größe 🧶", randomBytes(126), randomBytes(100_000)])
    assert.deepEqual(await ask(message), message);
  socket.send("frag", { fin: false });
  socket.ping("between");
  assert.equal(String(await once(socket, "pong")), "between");
  assert.equal(await ask("ments"), "fragments");
  await once(socket, "ping");
  for (let n = 0; n < 200; n++) socket.send(String(n));
  for (let n = 0; n < 200; n++) assert.equal(await next(), String(n));
  assert.deepEqual([await ask("header:cookie"), await ask("header:meta-note")], ["a=1", ""]);
  socket.send("meta:kept");
  assert.equal(await ask("header:meta-note"), "kept");

  /** @type {[(socket: import("ws").WebSocket) => void, number, string?][]} */
  const endings = [
    [(socket) => socket.close(4321, "bye"), 4321],
    [(socket) => socket.close(), 1005, "CLOSE 0"],
    [(socket) => socket.terminate(), 1006, "DISCONNECT 0"],
    [(socket) => socket.send("unmasked", { mask: false }), 1002],
    [(socket) => socket.send(Buffer.of(0xff), { binary: false }), 1007],
    [(socket) => socket.send(Buffer.alloc(100_001)), 1009],
    [(socket) => socket.send("trap"), 1011],
    [(socket) => socket.send("raw:TEXT ffffffffffffffff\r\n"), 1011],
  ];
  for (const [act, code, told = `CLOSE ${code}`] of endings) {
    const other = await connect(http);
    act(other.socket);
    assert.deepEqual([await other.closed, await next()], [code, told]);
  }
  await assert.rejects(connect(`${http}/respond?status=401`), /401/);
  await assert.rejects(connect(`${http}/version`), /502/);
  await assert.rejects(connect(`${http}/plain`), /501/);
  await assert.rejects(connect(http, { origin: "https://other.test", headers: { cookie: "a=1" } }), /403/);
  await connect(http, { origin: http, headers: { cookie: "a=1" } });
  const forged = { method: "POST", headers: { "content-type": "Application/WebSocket-Events" }, body: "OPEN\r\n" };
  for (const path of ["/", "/plain"]) assert.equal((await fetch(http + path, forged)).status, 400);
}

async function streams() {
  await deploy(pusher([{ push: { ping: "1s" }, compress: true }]));
  await deploy(pusher([{ path: "/other" }], { name: "other" }));
  const [overHttp1] = await once(get(http + STREAM, { headers: { "accept-encoding": "gzip" } }), "response");
  assert.equal(overHttp1.headers["grip-channel"], undefined);
  const overHttp2 = http2.connect(http).request({ ":path": STREAM });
  const poll = fetch(http + responding("grip-hold:response", "grip-channel:news"));
  await measured(monitor, /^weft_push_connections.* 3$/);
  // This connection is open only once the host follows the subject.
  (await connect(`${http}/?follow=news`)).socket.close();
  await publish(`${http}/other`, "news", "of another app");
  await publish(http, "news", "two\nlines");
  assert.equal(await (await poll).text(), "two\nlines");
  for (const stream of [overHttp1, overHttp2]) {
    let text = "";
    for await (const piece of stream) if ((text += piece).includes("\n\n:\n")) break;
    assert.equal(text.replaceAll(":\n", ""), "first\ndata: two\ndata: lines\n\n");
  }
  await measured(monitor, /^weft_push_connections.* 0$/);
  await measured(monitor, /^weft_push_subjects.* 0$/);
  const unanswered = await fetch(http + responding("grip-hold:response", "grip-channel:news", "grip-timeout:1"));
  assert.equal(await unanswered.text(), "first\n");
  const items = await fetch(http + responding("grip-hold:stream", "grip-channel:items; format=grip"));
  for (const format of [{ content: "" }, { content: "raw" }, { action: "close" }])
    await publish(http, "items", JSON.stringify({ formats: { "http-stream": format } }));
  assert.equal(await items.text(), "first\nraw");
  // A route without `push` passes the headers on, for a proxy in front of the host.
  assert.equal((await fetch(`${http}/other${STREAM}`)).headers.get("grip-hold"), "stream");
}

async function limits() {
  await deploy(pusher([{ push: { connections: 2, subjects: 2 } }]));
  for (const subjects of ["a,b,c", "a.*", "%3E", "_INBOX.1"]) {
    assert.equal(await (await connect(`${http}/?follow=${subjects}`)).closed, 1011);
    await measured(monitor, /^weft_push_connections.* 0$/);
  }
  const [slow, fast] = [await connect(`${http}/?follow=a,b`), await connect(`${http}/?follow=a`)];
  await assert.rejects(connect(http), /503/);
  assert.equal((await fetch(http + STREAM)).status, 503);
  assert.match(await weft("get", "conditions"), /push\.connections/);
  await publish(http, "a", "burst", 2_000);
  for (let n = 0; n < 2_000; n++) assert.equal(await fast.next(), "burst");
  slow.socket.pause();
  const large = randomBytes(900_000);
  await until("a message for the slow client is dropped", async () => {
    await publish(http, "a", large);
    assert(large.equals(await fast.next()));
    return /outcome="dropped"} [1-9]/.test(await (await fetch(`${monitor}/metrics`)).text());
  });
  slow.socket.resume();
  assert.equal(await slow.closed, 1008);
  await measured(monitor, /^weft_push_closed_total.*"slow"} 1$/);
}

async function changes() {
  const second = await host("eu-2");
  await deploy(pusher([{ push: true }]));
  const client = await connect(`${second.http}/?follow=news`);
  for (const backend of ["lattice", "nats", "jetstream"]) {
    await deploy(
      pusher([{ push: true }], {
        version: backend,
        provider: { backend, config: backend === "lattice" ? {} : { url: NATS } },
      }),
    );
    assert.equal(await client.ask("version"), backend);
    // Messages are delivered at most once, so one can be lost while the hosts change the provider.
    let arrived = false;
    client.socket.once("message", () => (arrived = true));
    await until(`a message arrives by ${backend}`, async () => (await publish(http, "news", "again"), arrived));
    await publish(http, "news", "last");
    while ((await client.next()) !== "last");
  }
  await weft("rollback", "web", "--to", "1");
  await until("the first revision answers", async () => (await client.ask("version")) === "1");
  await weft("drain", "eu-2");
  assert.equal(await client.closed, 1001);

  const witness = await connect(`${http}/?follow=ended`);
  const [late, stream] = [await connect(second.http), await fetch(second.http + STREAM)];
  second.child.kill("SIGTERM");
  assert.deepEqual(await Promise.all([late.closed, stream.text(), witness.next(), once(second.child, "exit")]), [
    1001,
    "first\n",
    "CLOSE 1001",
    [0, null],
  ]);
  await deploy(pusher([{}]));
  assert.equal(await witness.closed, 1001);
}

async function openings() {
  const release = (/** @type {string} */ version) => ({
    ...pusher([{ push: true }], { version }),
    rollout: { steps: ["50%"], each: "1h" },
  });
  await deploy(release("1"));
  const foreign = { origin: "https://other.example" };
  await assert.rejects(connect(http, { ...foreign, headers: { cookie: "weft-rollout=1; theme=dark" } }), /403/);
  await measured(monitor, /^weft_push_closed_total.*"rejected"} 1$/);
  await until("the log names the origin", async () =>
    /rejected a WebSocket.*other\.example/.test(readFileSync(`${FOLDER}/eu-1.log`, "utf8")),
  );
  const ofHost = { ...foreign, headers: { cookie: "weft-rollout=1; weft-position=a-1-2" } };
  const clients = await Promise.all([connect(http, ofHost), ...Array.from({ length: 15 }, () => connect(http))]);
  await deploy(release("2"), "--detach");
  await until("the step begins", async () => (await (await fetch(`${http}/version`)).text()) === "2");
  clients.push(...(await Promise.all(Array.from({ length: 16 }, () => connect(http)))));
  const seen = new Set();
  for (const { ask } of clients) {
    const first = await ask("version");
    for (let n = 0; n < 5; n++) assert.equal(await ask("version"), first);
    seen.add(first);
  }
  assert.equal(seen.size, 2);
}

await ({ protocol, streams, limits, changes, openings }[process.argv[2]] ?? assert.fail("name a scenario"))();
process.exit();
