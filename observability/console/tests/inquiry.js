// Tests what an on-call engineer does on the pages: search traces, select a time, read charts and the map, and drain a host.

import assert from "node:assert/strict";
import { PHONE, run, signIn, WIDE } from "./browser.js";
import { app, deploy, GUESTS, host, load, send, shop, threeHosts, until, weft } from "./lattice.js";

/** @typedef {import("playwright-core").Page} Page */

/** The number of rows in a table. @param {Page} page @param {string} name */
const rowsOf = (page, name) => page.getByRole("group", { name }).locator("tbody tr").count();

/** All 30 actors must be in view, and at least 85% of their full size. @param {import("playwright-core").Locator} map */
async function expectLegible(map) {
  await map.waitFor();
  const heights = await map
    .locator(".node.actor rect")
    .evaluateAll((all) => all.map((one) => one.getBoundingClientRect().height));

  assert.equal(heights.length, 30);
  assert(Math.min(...heights) >= 37, `the boxes have shrunk to ${Math.min(...heights)} pixels`);
  assert(await map.evaluate((card) => card.scrollWidth <= card.clientWidth), "the map is wider than the page");
}

/** @type {Record<string, () => Promise<void>>} */
const SCENARIOS = {
  async traces() {
    const [{ http }] = await threeHosts();
    load(2, await shop(http));
    for (let sent = 0; sent < 3; sent++) assert.equal(await send(`${http}/api/orders`, "{"), 400);

    const page = await signIn();
    await page.getByRole("region", { name: "Requests of users" }).getByRole("link", { name: "400 × 3" }).click();
    await until("the rejected requests are listed", async () => (await rowsOf(page, "traces")) === 3);

    await page.getByLabel("Search for words").fill("weft.provider=shop/ledger");
    await page
      .getByRole("cell", { name: /shop\/orders/ })
      .first()
      .waitFor();
    for (const [text, result] of [
      ["2 min", "No traces."],
      ["soon", "This duration is ignored"],
    ]) {
      await page.getByLabel("At least").fill(text);
      await page.getByText(result).waitFor();
    }

    await page.getByRole("group", { name: "traces" }).getByRole("link").first().click();
    await page.getByRole("button", { name: "Fold all", exact: true }).waitFor();
    const all = await rowsOf(page, "spans");
    await page.getByRole("button", { name: "Fold all", exact: true }).click();
    await until("only the calls of the storefront are left", async () => (await rowsOf(page, "spans")) === 4);
    await page.getByRole("button", { name: "Unfold orders.place" }).click();
    await until("the callee appears", async () => (await rowsOf(page, "spans")) === 5);
    await page.getByRole("button", { name: "Unfold all" }).click();
    await until("all spans are back", async () => (await rowsOf(page, "spans")) === all);

    await page.goto("/?view=overview");
    await deploy(app("search", "config"));
    await page.locator("weft-chart").first().getByText("search rev. 1").waitFor();

    await page.goto("/?view=overview&from=1000&to=1600");
    await page.getByText("No samples in this time.").waitFor();
    await page.getByRole("button", { name: "Back to now" }).click();
    const plot = page.locator(".u-over").first();
    await plot.dragTo(plot, { sourcePosition: { x: 20, y: 20 }, targetPosition: { x: 200, y: 20 } });
    await page.getByRole("link", { name: "Traces of this time" }).click();
    const [from, to] = ["from", "to"].map((name) => Number(new URL(page.url()).searchParams.get(name)));
    assert(from < to && to - from <= 600 && Math.abs(to - Date.now() / 1000) < 600, page.url());
    assert.equal(new Date(await page.getByLabel("From").inputValue()).getTime(), from * 1000);
  },

  async metrics() {
    const { http } = await host("eu-1");
    const providers = { db: { capability: "sql", backend: "sqlite" } };
    await deploy(app("shelves", "instrumented", { links: { "weft:sql": { provider: "db" } } }, { providers }));
    load(4, () => send(`${http}/shelves/items/1`));

    const page = await signIn();
    const chart = (/** @type {string} */ name) => page.locator(".chart").filter({ hasText: name });
    await page.goto("/?view=app&name=shelves");
    await chart("stock of shelves/api, last value").getByText("9", { exact: true }).waitFor();
    await chart("price of shelves/api, mean").getByText("1.5", { exact: true }).waitFor();
    await chart("items of shelves/api, rate").getByText("shelf=north").waitFor();

    const verbosity = async () => JSON.parse(await weft("get", "apps")).apps[0].verbosity;
    await page.getByRole("button", { name: "Log and trace more" }).click();
    await page.getByText("the log level is debug, and 100% of the requests are sampled").waitFor();
    assert.equal((await verbosity()).level, "debug");
    await page.getByRole("button", { name: "Stop" }).click();
    await until("the verbosity has ended", async () => !(await verbosity()));

    await page.goto("/?view=hosts");
    await chart("Memory")
      .getByText(/\d MiB/)
      .waitFor();
    await page.goto("/?view=provider&name=db");
    await page.getByText("SELECT ? AS name").waitFor();
  },

  async map() {
    const { http } = await host("eu-1");
    // Each actor relays a request to an actor of the next layer, and has a link to a store that it does not use.
    const layers = [5, 8, 9, 8].map((len, layer) => Array.from({ length: len }, (_, at) => `service-${layer}-${at}`));
    const actors = layers.flatMap((names, layer) =>
      names.map((name, at) => {
        const next = layers[layer + 1]?.[at % layers[layer + 1].length];
        const links = { "wasi:http/handler": { actor: next }, "wasi:keyvalue": { provider: `store-${at % 3}` } };
        const config = [{ "sleep-ms": 1100 }, { "trap-percent": 100 }][at];
        return [
          name,
          next ? { component: `${GUESTS}/middleware.wasm`, links } : { component: `${GUESTS}/config.wasm`, config },
        ];
      }),
    );
    await deploy({
      name: "mall",
      actors: Object.fromEntries(actors),
      providers: Object.fromEntries(
        [0, 1, 2].map((at) => [`store-${at}`, { capability: "key-value", backend: "memory" }]),
      ),
      routes: layers[0].map((actor, at) => ({ actor, path: `/${at}`, stripPrefix: true })),
    });
    load(2, () => Promise.all([0, 1, 2].map((at) => send(`${http}/${at}`))));

    const page = await signIn();
    await page.goto("/?view=app&name=mall");
    for (const state of ["failing", "slow", "busy", "idle"])
      await page.locator(`.arrow.${state}`).first().waitFor({ state: "attached" });

    const map = page.getByRole("group", { name: "map" });
    await expectLegible(map);

    const figures = map.locator('.arrow[data-from$="service-0-2"][data-to^="actor"] text').first();
    assert(!(await figures.isVisible()));
    await map.getByRole("link", { name: "service-0-2" }).hover();
    await figures.waitFor();

    // Long chains with a cycle have too many layers for the page, and so has any large map on a phone.
    const names = layers.flat();
    const chained = names.map((name, at) => {
      const links = { "wasi:http/outgoing-handler": { actor: names[(at + 4) % 29] }, "weft:sql": { provider: "db" } };
      return [name, { component: `${GUESTS}/instrumented.wasm`, links }];
    });
    await deploy({
      name: "chains",
      actors: Object.fromEntries(chained),
      providers: { db: { capability: "sql", backend: "sqlite" } },
      routes: names.slice(0, 4).map((actor, at) => ({ actor, path: `/chains/${at}`, stripPrefix: true })),
    });
    for (const size of [WIDE, PHONE]) {
      await page.setViewportSize(size);
      await page.goto("/?view=app&name=chains");
      await expectLegible(map);
    }
  },

  async drain() {
    await threeHosts();
    await deploy(
      app(
        "notes",
        "kv",
        { links: { "wasi:keyvalue": { provider: "keys" } } },
        {
          providers: { keys: { capability: "key-value", backend: "redb", hostLabels: { region: "eu" } } },
        },
      ),
    );
    const home = async () => JSON.parse(await weft("get", "providers")).providers[0].host;
    if ((await home()) !== "eu-2") await weft("provider", "move", "keys", "--to", "eu-2");
    const cordoned = async () =>
      JSON.parse(await weft("get", "hosts")).hosts.filter((/** @type {{ cordoned: boolean }} */ host) => host.cordoned)
        .length;

    const page = await signIn();
    for (const [name, reason] of [
      ["eu-1", "the controllers have no majority"],
      ["eu-2", "the host stores the data of default/notes/keys"],
    ]) {
      await page.goto(`/?view=host&name=${name}`);
      await page.getByRole("button", { name: "Drain", exact: true }).click();
      await page.getByRole("status").getByText(`${name} should not be stopped yet`).getByText(reason).waitFor();
      assert.equal(await cordoned(), 0);
    }

    await page.getByRole("button", { name: "Drain and move data" }).click();
    await page.getByRole("status").getByText("eu-2 can be stopped").waitFor();
    assert.deepEqual([await home(), await cordoned()], ["eu-1", 1]);
    await page.getByRole("button", { name: "Uncordon" }).click();
    await until("the host is uncordoned", async () => (await cordoned()) === 0);
  },
};

await run(SCENARIOS[process.argv[2]]);
