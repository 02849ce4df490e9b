// Hosts, apps, load and network faults for the scenarios. `host/cli/tests/it/telemetry/console.rs` sets the variables.

import assert from "node:assert/strict";
import { execFile, execFileSync, spawn } from "node:child_process";
import { once, setMaxListeners } from "node:events";
import { copyFileSync, existsSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const { TEST_WEFT: WEFT = "", TEST_NATS: NATS = "", TEST_GUESTS: GUESTS, TEST_FOLDER: FOLDER } = process.env;
/** Only a scenario that hangs waits this long. */
export const WAIT_MS = 60_000;
const ENV = { PATH: process.env.PATH, WEFT_CACHE_DIR: process.env.TEST_CACHE };
const ORDER = JSON.stringify({ customer: "Ada", lines: [{ product: "rug", quantity: 3 }] });

setMaxListeners(0);

/** Starts a process that ends with this one. @param {string} name @param {string[]} command @param {object} [env] */
export function start(name, [program, ...args], env) {
  const log = `${FOLDER}/${name}.log`;
  const child = spawn(program, [...args, "--output", "json"], {
    env: { ...ENV, ...env },
    stdio: ["ignore", "pipe", openSync(log, "w")],
  });
  process.on("exit", () => child.kill("SIGKILL"));
  assert(child.stdout);
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  /** The next line of its output. @returns {Promise<Record<string, string>>} */
  const next = async () => JSON.parse((await lines.next()).value ?? assert.fail(readFileSync(log, "utf8")));
  return { child, next };
}

/** @param {...string} args */
export async function weft(...args) {
  const env = { ...ENV, WEFT_DATA: `${FOLDER}/eu-1`, WEFT_OUTPUT: "json" };
  return (await promisify(execFile)(WEFT, args, { env, maxBuffer: 1 << 26 })).stdout;
}

/** @param {string} what @param {() => Promise<unknown>} holds */
export async function until(what, holds) {
  for (const started = Date.now(); !(await holds()); await sleep(100)) assert(Date.now() - started < WAIT_MS, what);
}

/** `eu-1` is the controller. @param {string} name @param {string[]} wrapper A command that runs the host. */
export async function host(name, wrapper = [], nats = NATS) {
  const data = `${FOLDER}/${name}`;
  mkdirSync(data, { mode: 0o700 });
  // A deploy seals the passwords of its manifest, so all hosts need one root key.
  const key = `${FOLDER}/shared.key`;
  if (!existsSync(key)) execFileSync(WEFT, ["secret", "key", "new", "--root-key", key], { env: ENV });
  copyFileSync(key, `${data}/root.key`);

  const flags = `host --nats ${nats} --name ${name} --label region=${name.split("-")[0]} --http 127.0.0.1:0 --admin 127.0.0.1:0`;
  const { child, next } = start(name, [
    ...wrapper,
    WEFT,
    ...flags.split(" "),
    "--data",
    data,
    ...(name === "eu-1" ? ["--controller"] : []),
  ]);
  const { http, monitor, admin_tcp: admin } = await next();
  return { child, data, http, monitor, admin };
}

/** @param {string[]} [wrapper] For the last one. */
export async function threeHosts(wrapper, nats = NATS) {
  return [await host("eu-1", [], nats), ...(await Promise.all([host("eu-2", [], nats), host("us-1", wrapper, nats)]))];
}

/** @param {string | object} manifest @param {...string} flags */
export function deploy(manifest, ...flags) {
  writeFileSync(
    `${FOLDER}/app.yaml`,
    typeof manifest === "string" ? manifest : JSON.stringify({ apiVersion: "weft/v1", ...manifest }),
  );
  return weft("deploy", `${FOLDER}/app.yaml`, ...flags);
}

/** An app of one actor at `/NAME`. @param {string} name @param {string} guest @param {object} [actor] @param {object} [more] */
export const app = (name, guest, actor, more) => ({
  name,
  actors: { api: { component: `${GUESTS}/${guest}.wasm`, ...actor } },
  routes: [{ actor: "api", path: `/${name}`, stripPrefix: true }],
  ...more,
});

/** Deploys and stocks the shop, and returns a visit to it. @param {string} http @param {Record<string, object>} providers Others than its own. */
export async function shop(http, providers = {}, more = "", edit = (/** @type {string} */ text) => text) {
  let text = readFileSync("../../../actors/examples/shop/app.yaml", "utf8").replaceAll(
    "../../../target/guests",
    `${GUESTS}`,
  );
  for (const [name, provider] of Object.entries(providers))
    text = text.replace(new RegExp(`${name}: {.*`), `${name}: ${JSON.stringify(provider)}`);
  await deploy(edit(text) + more);
  for (const [actor, host] of [
    ["catalog", "eu-2"],
    ["pricing", "us-1"],
  ])
    await weft("actor", "place", actor, "--host", host);
  await until("the shop is stocked", async () => (await send(`${http}/api/seed`, "")) === 200);
  return () => Promise.all([send(`${http}/api/products`), send(`${http}/api/orders`, ORDER)]);
}

/** Returns the status. @param {string} url @param {string} [body] */
export async function send(url, body) {
  const response = await fetch(url, { method: body === undefined ? "GET" : "POST", body });
  await response.arrayBuffer();
  return response.status;
}

/** Keeps its rate however long answers take. @param {number} perSecond @param {() => Promise<unknown>} request */
export const load = (perSecond, request) => setInterval(request, 1000 / perSecond);

/** A proxy for the server at `address` that can be slowed down or cut off. @param {string} address */
export async function proxy(address) {
  const [url, cut] = [new URL(address), new AbortController()];
  const port = Number(url.port);
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port, host: "127.0.0.1", signal: cut.signal, noDelay: true });
    near.pipe(far).on("data", (data) => setTimeout(() => near.write(data), line.delayMs));
    for (const end of [near, far]) end.on("error", () => [near, far].forEach((end) => end.destroy()));
  });
  await once(server.listen({ port: 0, host: "127.0.0.1", signal: cut.signal }), "listening");
  url.port = String(/** @type {import("node:net").AddressInfo} */ (server.address()).port);
  const line = { url: url.href, delayMs: 0, cut: () => cut.abort() };
  return line;
}
