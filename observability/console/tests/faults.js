// Injects failures into three hosts under load. The first screen must show the cause above all of its effects.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { run, signIn } from "./browser.js";
import { app, deploy, FOLDER, load, proxy, send, shop, threeHosts } from "./lattice.js";

const [scenario, store] = process.argv.slice(2);

/**
 * Injects a failure, and prints how long the console takes to show its cause.
 * @param {RegExp} cause
 * @param {() => unknown} fault
 */
async function expectNamed(cause, fault) {
  const page = await signIn();
  const first = page
    .locator("article")
    .first()
    .filter({ has: page.getByRole("heading", { name: cause }) });
  await first.waitFor({ state: "detached" });
  await fault();
  const started = Date.now();
  const text = await first.innerText();
  console.log(`named after ${(Date.now() - started) / 1000} s: ${text.replaceAll(/\n+/g, " | ")}`);
  assert.match(text, /What to do/);
  return first;
}

/** @type {Record<string, () => Promise<void>>} */
const SCENARIOS = {
  async slow() {
    const [[{ http }], line] = [await threeHosts(), await proxy(store)];
    load(
      3,
      await shop(http, {
        ledger: { capability: "sql", backend: "postgres", config: { url: line.url, connections: 30 } },
      }),
    );
    await expectNamed(/shop\/ledger \(postgres\) is slow/, () => (line.delayMs = 300));
  },

  async away() {
    const [[{ http }], line] = [await threeHosts(), await proxy(store)];
    load(3, await shop(http, { goods: { capability: "key-value", backend: "redis", config: { url: line.url } } }));
    const card = await expectNamed(/shop\/goods is not available/, line.cut);
    assert.match(await card.innerText(), /since .* tried \d+ times.*Affected: link.* shop\/catalog/s);
    await card.getByRole("link").click();
    await card.page().getByRole("row", { name: "shop/goods redis down" }).waitFor();
  },

  async release() {
    const hosts = await threeHosts();
    await deploy(app("search", "config"));
    for (const { http } of hosts) load(15, () => send(`${http}/search`));
    await expectNamed(/search\/api fails .* since revision 2/, () =>
      deploy(app("search", "config", { config: { "trap-percent": 5 } })),
    );
  },

  async disk() {
    const mount = 'mount -t tmpfs -o size=64m,mode=700 none "$0" && exec "$@"';
    const hosts = await threeHosts(["unshare", "--map-root-user", "--mount", "sh", "-c", mount, `${FOLDER}/us-1`]);
    await deploy(app("search", "config"));
    for (const { http } of hosts) load(5, () => send(`${http}/search`));
    const file = `/proc/${hosts[2].child.pid}/root${hosts[2].data}/filler`;
    await expectNamed(/Disk of us-1 is full/, () =>
      assert.throws(() => writeFileSync(file, Buffer.alloc(64 << 20)), /ENOSPC/),
    );
  },

  async dead() {
    const hosts = await threeHosts();
    load(3, await shop(hosts[0].http));
    const card = await expectNamed(/Host us-1 (is gone|does not answer)/, () => hosts[2].child.kill("SIGKILL"));
    await card.getByText(/Actors placed there: .*shop\/pricing/).waitFor();
  },

  // Like a machine that loses power, the host closes no connections.
  async silent() {
    const hosts = await threeHosts();
    load(3, await shop(hosts[1].http));
    await expectNamed(/Host eu-1 does not answer/, () => hosts[0].child.kill("SIGSTOP"));
  },

  async saturated() {
    const hosts = await threeHosts();
    await deploy(app("search", "config", { config: { "sleep-ms": 500 }, limits: { concurrency: 2, queue: 2 } }));
    const loadEach = (/** @type {number} */ rate) => hosts.map(({ http }) => load(rate, () => send(`${http}/search`)));
    loadEach(1);
    await expectNamed(/search\/api is saturated/, () => loadEach(15));
  },
};

await run(SCENARIOS[scenario]);
