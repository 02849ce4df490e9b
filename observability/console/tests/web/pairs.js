// Runs each pair of a route's options in a browser: at rest, through a host that does not run the actor, and during a rollout.
// A pair must keep the promises of both options, unless `weft validate` warns about it. `short` runs the pairs with `cors`.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { newPage, run } from "../browser.js";
import { deploy, FOLDER, host, until, WEFT, weft } from "../lattice.js";
import { pusher } from "./clients.js";
import { OTHER_ORIGIN, options, SITE } from "./options.js";

/** The pairs that cannot work. Any other warning is a fault. */
const WARNED = ["files exact", "redirect compress", "headers push"];
const CONTENT = "abcd".repeat(100);

const { publicKey, privateKey } = await generateKeyPair("ES256");
const keys = JSON.stringify({ keys: [await exportJWK(publicKey)] });
const server = createServer((_, response) => response.end(keys));
await once(server.listen(0, "127.0.0.1"), "listening");
const OPTIONS = options({
  issuer: "test",
  jwks: `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}/`,
  token: await new SignJWT({ iss: "test", aud: "test" })
    .setProtectedHeader({ alg: "ES256" })
    .setExpirationTime("1h")
    .sign(privateKey),
});
const schema = JSON.parse(readFileSync("../../../compose/manifest.schema.json", "utf8"));
const ofRoute = schema.properties.routes.items;
const { properties } = ofRoute.$ref ? schema[ofRoute.$ref.split("/")[1]][ofRoute.$ref.split("/")[2]] : ofRoute;
assert.deepEqual(Object.keys(OPTIONS).sort(), Object.keys(properties).sort(), "options.js has each key of a route");

/** @typedef {{ names: string[], target: string, path: string, route: object }} Pair */

/** The routes for two options: one for each target that both allow. @param {string[]} pair @returns {Pair[]} */
function routesOf(pair) {
  const targets = ["actor", "files", "redirect"].filter((own) =>
    pair.every((name) => (OPTIONS[name].target ?? own) === own),
  );
  return targets.map((target) => {
    const names = [...new Set([target, ...pair])];
    // The actor chooses its response by the last segment, which an exact route must include.
    const end = target === "actor" && pair.includes("exact") ? "/:page" : "";
    const path = `/${names.join("-")}${pair.includes("path") ? "/:id" : ""}${end}`;
    // Without its prefix, a route reaches the paths that other routes guard.
    const base = pair.includes("stripPrefix") ? { path, jwt: "none" } : { path };
    return { names, target, path, route: Object.assign(base, ...names.map((name) => OPTIONS[name].route)) };
  });
}

const all = Object.keys(OPTIONS).flatMap((first, at, names) => names.slice(at + 1).map((second) => [first, second]));
const chosen = all.filter((pair) => process.argv[2] !== "short" || pair.includes("cors"));
const pairs = [...new Map(chosen.flatMap(routesOf).map((pair) => [pair.path, pair])).values()];

/** @param {string} version */
function manifest(version, more = {}) {
  mkdirSync(`${FOLDER}/dist/data`, { recursive: true });
  for (const name of ["index.html", "data/a.txt"]) writeFileSync(`${FOLDER}/dist/${name}`, CONTENT);
  writeFileSync(`${FOLDER}/dist/version.txt`, version);
  const open = { files: "dist", cors: { origins: "*" } };
  const routes = [{ path: "/page", ...open }, { path: "/landing", ...open }, ...pairs.map(({ route }) => route)];
  return { ...pusher([], { version }), routes, ...more };
}

/** The pairs that `weft validate` does not warn about. */
function withoutWarning() {
  writeFileSync(`${FOLDER}/app.yaml`, JSON.stringify({ apiVersion: "weft/v1", ...manifest("1") }));
  const { status, stderr } = spawnSync(WEFT, ["validate", `${FOLDER}/app.yaml`], { encoding: "utf8" });
  assert.equal(status, 0, stderr);
  return pairs.filter(({ names, path }) => {
    const cannotWork = WARNED.some((pair) => pair.split(" ").every((name) => names.includes(name)));
    assert.equal(stderr.includes(`route ${path}: `), cannotWork, `${path}\n${stderr}`);
    return !cannotWork;
  });
}

/** This function runs in the page. @param {[string, Omit<RequestInit, "body" | "signal">]} request */
async function fetchInPage([url, init]) {
  const reply = await fetch(url, { ...init, cache: "no-store" }).catch(() => undefined);
  const headers = Object.fromEntries(reply?.headers ?? []);
  return { status: reply?.status ?? 0, url: reply?.url ?? "", text: (await reply?.text()) ?? "", headers };
}

/** This function runs in the page. @param {string[]} urls */
function pushInPage([socketUrl, streamUrl]) {
  const [socket, stream] = [new WebSocket(socketUrl), new EventSource(streamUrl)];
  socket.onopen = () => socket.send("hello");
  const first = (/** @type {WebSocket | EventSource} */ client) =>
    new Promise((resolve) => {
      for (const type of ["message", "error"])
        client.addEventListener(type, (event) => (client.close(), resolve("data" in event ? event.data : type)));
    });
  return Promise.all([socket, stream].map(first));
}

/** @param {import("playwright-core").Page} page @param {string} port @param {Pair} pair @returns {import("./options.js").Client} */
function clientOf(page, port, { names, target, path: pattern }) {
  /** @type {import("./options.js").Needs} */
  const needs = Object.assign({}, ...names.map((name) => OPTIONS[name].needs));
  const path = pattern.replace(":id", "7").replace("/:page", "");
  const usual = target === "actor" ? "/respond?headers=content-type:text/plain&body=abcd&times=100" : "/";
  // The requests of other checks must not use up one client's limit.
  const key = names.includes("rateLimit") ? { "x-key": crypto.randomUUID() } : undefined;
  /** @type {import("./options.js").Client["fetch"]} */
  const fetch = (rest = usual, changes = {}) => {
    const { method, token, host = SITE } = { ...needs, ...changes };
    const headers = {
      ...key,
      ...needs.headers,
      ...changes.headers,
      ...(token && { authorization: `Bearer ${token}` }),
    };
    return page.evaluate(
      fetchInPage,
      /** @type {[string, Omit<RequestInit, "body" | "signal">]} */ ([
        `http://${host}:${port}${path}${rest}`,
        { method, headers },
      ]),
    );
  };
  const [base, login] = [`${SITE}:${port}${path}`, `access_token=${needs.token}`];
  const stream = "body=data:hello%0A%0A&headers=content-type:text/event-stream|grip-hold:stream|grip-channel:a";
  return {
    path,
    fetch,
    has: (name) => names.includes(name),
    header: async (name) => (await fetch(`/header?name=${name}`)).text,
    push: () =>
      page.evaluate(pushInPage, [`ws://${base}/socket?${login}`, `http://${base}/respond?${stream}&${login}`]),
  };
}

/** Returns the failures. @param {string} http @param {Pair[]} pairs */
async function check(http, pairs) {
  const { port } = new URL(http);
  const [own, other] = await Promise.all(
    [SITE, OTHER_ORIGIN].map((host) => newPage(`http://${host}:${port}`, /\.shop\.localhost:/)),
  );
  for (const page of [own, other]) {
    // A write leaves this cookie on a client of a database with standbys. A rollout sets its own cookie on the first page.
    await page.context().addCookies([{ name: "weft-position", value: "a-1-2", url: `http://${SITE}:${port}` }]);
    await page.goto(`http://${SITE}:${port}/page/`);
  }
  await other.goto("/page/");
  const failures = [];
  for (const pair of pairs) {
    const client = clientOf(pair.names.includes("cors") ? other : own, port, pair);
    const isStripped = pair.names.includes("exact") && pair.names.includes("stripPrefix");
    for (const name of pair.names.filter((name) => !(isStripped && name === "actor")))
      failures.push(await OPTIONS[name].check(client).catch((error) => `${pair.path}: ${name}: ${error.message}`));
  }
  await Promise.all([own.close(), other.close()]);
  return failures.filter(Boolean);
}

await run(async () => {
  const working = withoutWarning();
  const [first, second] = [await host("eu-1"), await host("eu-2")];
  await deploy(manifest("1"));
  await weft("actor", "place", "api", "--host", "eu-1");
  assert.deepEqual(await check(first.http, working), [], "at rest");
  assert.deepEqual(await check(second.http, working), [], "through a second host");
  await deploy(manifest("2", { rollout: { steps: ["50%"], each: "1h", maxErrors: "100%" } }), "--detach");
  await until("the step begins", async () => (await (await fetch(`${second.http}/page/version.txt`)).text()) === "2");
  assert.deepEqual(await check(second.http, working), [], "during a rollout");
  console.log(`${working.length} routes keep their promises, and ${pairs.length - working.length} get a warning`);
});
