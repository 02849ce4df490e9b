// Injects failures into three hosts under load. The first screen must show the cause above all of its effects.
// The other views must name the cause too, or say that they cannot see.

import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";
import { json } from "node:stream/consumers";
import { writeFileSync } from "node:fs";
import { run, signIn } from "./browser.js";
import { app, deploy, FOLDER, host, load, NATS, proxy, send, shop, threeHosts, until, weft } from "./lattice.js";
import { watch } from "./views.js";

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

/** Follows the link of a problem to its example trace, and returns. @param {import("playwright-core").Locator} card @param {RegExp} expected */
async function expectExample(card, expected) {
  const page = card.page();
  await card.getByRole("link", { name: "Example trace" }).click();
  await page.getByText(expected).first().waitFor();
  assert.match(page.url(), /view=trace&id=[\da-f]{32}$/);
  await page.goBack();
}

/**
 * Injects a failure after which the console can see nothing. The console must say why, and grey out its figures.
 * @param {RegExp} reason
 * @param {string} nats
 * @param {() => unknown} fault
 */
async function expectBlind(reason, nats, fault) {
  const page = await signIn({ WEFT_NATS: nats });
  await fault();
  await page.locator("main.stale").getByRole("status").getByText(reason).waitFor();
  assert(!(await page.getByText("No problem found").isVisible()));
}

/** @type {Record<string, () => Promise<void>>} */
const SCENARIOS = {
  async slow() {
    const [hosts, line] = [await threeHosts(), await proxy(store)];
    const [{ http }] = hosts;
    load(
      3,
      await shop(http, {
        ledger: { capability: "sql", backend: "postgres", config: { url: line.url, connections: 30 } },
      }),
    );
    const expectViews = await watch(hosts);
    const card = await expectNamed(/shop\/ledger \(postgres\) is slow/, () => (line.delayMs = 300));
    await expectExample(card, /→\s+(INSERT|SELECT|UPDATE|sql)/);
    await expectViews({
      top: /provider shop\/ledger: the provider is slow/,
      doctor: /provider shop\/ledger: the provider is slow/,
      trace: /slowest: .* shop\/ledger/,
      alert: "WeftProviderSlow",
    });
  },

  async away() {
    const [hosts, line] = [await threeHosts(), await proxy(store)];
    const [{ http }] = hosts;
    load(3, await shop(http, { goods: { capability: "key-value", backend: "redis", config: { url: line.url } } }));
    const expectViews = await watch(hosts);
    const card = await expectNamed(/shop\/goods is not available/, line.cut);
    assert.match(await card.innerText(), /since .* tried \d+ times.*Affected: link.* shop\/catalog/s);
    await expectExample(card, /The failure began in shop\/catalog/);
    await card.getByRole("heading").getByRole("link").first().click();
    await card.page().getByRole("row", { name: "shop/goods redis down" }).waitFor();
    await expectViews({
      top: /shop\/goods: .*Redis at/,
      doctor: /shop\/goods: .*Redis at/,
      trace: /cause: .*provider shop\/goods \(Redis at/,
      alert: "WeftProviderDown",
    });
  },

  async release() {
    const hosts = await threeHosts();
    await deploy(app("search", "config"));
    for (const { http } of hosts) load(15, () => send(`${http}/search`));
    const expectViews = await watch(hosts);
    const card = await expectNamed(/search\/api fails .* since revision 2/, () =>
      deploy(app("search", "config", { config: { "trap-percent": 5 } })),
    );
    await expectExample(card, /The failure began in search\/api/);
    await expectViews({
      top: /search\/api .* \d+ \([\d.]+%\)/,
      doctor: /actor search\/api: \d+ of \d+ recent calls failed/,
      trace: /cause: search\/api .*/,
      alert: "WeftReleaseFailing",
    });
  },

  async disk() {
    const mount = 'mount -t tmpfs -o size=64m,mode=700 none "$0" && exec "$@"';
    const hosts = await threeHosts(["unshare", "--map-root-user", "--mount", "sh", "-c", mount, `${FOLDER}/us-1`]);
    await deploy(app("search", "config"));
    for (const { http } of hosts) load(5, () => send(`${http}/search`));
    const file = `/proc/${hosts[2].child.pid}/root${hosts[2].data}/filler`;
    const expectViews = await watch(hosts);
    await expectNamed(/Disk of us-1 is full/, () =>
      assert.throws(() => writeFileSync(file, Buffer.alloc(64 << 20)), /ENOSPC/),
    );
    await expectViews({ top: /disk of us-1: 0 %/, doctor: /disk of us-1: 0 %/, alert: "WeftDiskLow" });
  },

  async dead() {
    const hosts = await threeHosts();
    load(3, await shop(hosts[0].http));
    const expectViews = await watch(hosts);
    const card = await expectNamed(/Host us-1 (is gone|does not answer)/, () => hosts[2].child.kill("SIGKILL"));
    await card.getByText(/Actors placed there: .*shop\/pricing/).waitFor();
    await expectViews({
      top: /host us-1: the host is gone/,
      doctor: /host us-1: the host is gone/,
      trace: /cause: .*the actor shop\/pricing is unavailable/,
      alert: "WeftHostDown",
    });
  },

  async region() {
    const hosts = [...(await threeHosts()), await host("us-2")];
    // A host cannot fetch components from a host that it has not heard yet.
    for (const { data } of hosts) {
      await until("each host knows all others", async () => {
        const [reply] = await once(get({ socketPath: `${data}/admin.sock`, path: "/v1/hosts" }), "response");
        const seen = /** @type {{ hosts: { http: string }[] }} */ (await json(reply));
        return seen.hosts.filter(({ http }) => http).length === hosts.length;
      });
    }
    const far = { hostLabels: { region: "us" } };
    const visit = await shop(hosts[0].http, {
      goods: { capability: "key-value", backend: "redb", ...far },
      ledger: { capability: "sql", backend: "sqlite", ...far },
    });
    load(3, visit);
    const callsOn = async (/** @type {string} */ name) =>
      JSON.parse(await weft("top", "--window", "1h")).hosts.find((/** @type {any} */ row) => row.name === name)?.calls;
    await until("the far host has had calls for some seconds", async () => (await callsOn("us-1")) > 30);
    const card = await expectNamed(/Region us is down/, () => hosts.slice(2).map(({ child }) => child.kill("SIGKILL")));
    const page = card.page();
    await page.setViewportSize({ width: 1440, height: 900 });
    await card.getByText(/effects on .*shop\/goods/).waitFor();
    const cards = page.locator("article.card");
    await until("one card is shown", async () => (await cards.count()) === 1).catch(async () =>
      assert.fail(`more than one card is shown: ${(await cards.allInnerTexts()).join("\n---\n")}`),
    );
    await page.getByRole("heading", { name: "us 2 hosts down" }).waitFor();
    const chart = await page.locator("weft-chart").first().boundingBox();
    assert(chart && chart.y + chart.height <= 900, JSON.stringify(chart));
    assert.doesNotMatch(String(await page.locator("main").textContent()), /weft\.default\./);
    await until("the past calls of the dead host are counted", async () => (await callsOn("us-1")) > 0);
    await page.goto("/?view=stores");
    await page.getByRole("row", { name: /shop\/goods redb on us-\d us down 1 a restart no schedule/ }).waitFor();
  },

  // Like a machine that loses power, the host closes no connections.
  async silent() {
    const hosts = await threeHosts();
    load(3, await shop(hosts[1].http));
    await expectNamed(/Host eu-1 does not answer/, () => hosts[0].child.kill("SIGSTOP"));
  },

  async allDead() {
    const hosts = await threeHosts();
    const expectViews = await watch(hosts);
    await expectBlind(/no controller answers/, NATS, () => hosts.forEach(({ child }) => child.kill("SIGKILL")));
    const blind = /no controller answers/;
    await expectViews({ top: blind, doctor: blind, trace: blind, alert: "WeftAllHostsGone" });
  },

  async nats() {
    const line = await proxy(NATS);
    const expectViews = await watch(await threeHosts([], line.url), line.url);
    await expectBlind(/connection to NATS is lost/, line.url, line.cut);
    const blind = /failed to connect to NATS/;
    await expectViews({ top: blind, doctor: blind, trace: blind, alert: "WeftNatsLost" });
  },

  async saturated() {
    const hosts = await threeHosts();
    await deploy(app("search", "config", { config: { "sleep-ms": 500 }, limits: { concurrency: 2, queue: 2 } }));
    const loadEach = (/** @type {number} */ rate) => hosts.map(({ http }) => load(rate, () => send(`${http}/search`)));
    loadEach(1);
    const expectViews = await watch(hosts);
    await expectExample(await expectNamed(/search\/api is saturated/, () => loadEach(15)), /overloaded/);
    await expectViews({
      top: /search\/api .* \d+ \([\d.]+%\)/,
      doctor: /actor search\/api: the actor is saturated/,
      trace: /cause: .*overloaded/,
      alert: "WeftActorSaturated",
    });
  },
};

await run(SCENARIOS[scenario]);
