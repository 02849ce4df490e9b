// Tests the content of the pages and their controls.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import axe from "axe-core";
import { PHONE, prepare, run, signIn, WIDE } from "./browser.js";
import { app, deploy, GUESTS, host, NATS, send, threeHosts, until, weft } from "./lattice.js";

const MARKUP = "<img src=x onerror=alert(1)>";

/** An app with two revisions, a schedule and a dead message. @param {string} http */
async function post(http) {
  const links = { "wasmcloud:messaging": { provider: "events" }, "wasi:keyvalue": { provider: "counts" } };
  for (const version of ["1", "2"]) {
    await deploy(
      app(
        "post",
        "messenger",
        { links },
        {
          version,
          description: MARKUP,
          record: "failures",
          providers: {
            events: { capability: "messaging", backend: "jetstream", config: { url: NATS, maxDeliver: 1 } },
            counts: { capability: "key-value", backend: "memory" },
          },
          subscriptions: [{ provider: "events", subject: "orders.*", actor: "api" }],
          schedules: [{ actor: "api", every: "0 0 29 2 *", call: "GET /heard/it" }],
        },
      ),
    );
  }
  await send(`${http}/post/publish/orders.<i>`, "trap");
  await until("a dead message", deadMessage);
}

const deadMessage = async () => JSON.parse(await weft("get", "messages")).messages[0];

/** @type {Record<string, () => Promise<void>>} */
const SCENARIOS = {
  async figures() {
    const hosts = await threeHosts();
    await deploy(app("search", "config", { config: { "trap-percent": 30 } }));
    const applied = async () =>
      JSON.parse(await weft("get", "hosts")).hosts.filter(
        (/** @type {{ applied_index: number }} */ host) => host.applied_index,
      );
    await until("all hosts serve", async () => (await applied()).length === 3);
    let errors = 0;
    for (let sent = 0; sent < 120; sent++) errors += Number((await send(`${hosts[sent % 3].http}/search`)) !== 200);
    const top = async () => JSON.parse(await weft("top", "--window", "10m")).actors[0];
    await until("all calls are counted", async () => (await top()).calls === 120);
    const page = await signIn();
    await page.goto("/?view=apps&window=600");
    const cells = (await page.getByRole("row", { name: "search/api" }).innerText()).split("\t");
    const texts = await Promise.all(hosts.map(async ({ monitor }) => (await fetch(`${monitor}/metrics`)).text()));
    const sum = (/** @type {RegExp} */ series) =>
      [...texts.join("").matchAll(series)].reduce((sum, [, value]) => sum + Number(value), 0);
    assert.deepEqual([cells[1], cells[3]].map(parseFloat), [120, errors]);
    assert.deepEqual(
      [/^weft_invocation_count_total.* (\d+)$/gm, /^weft_invocation_count_total.*"trap".* (\d+)$/gm].map(sum),
      [120, errors],
    );
    const row = await top();
    assert.equal(row.errors, errors);
    const bound = parseFloat(cells[5].replace("≤", "")) * (cells[5].endsWith(" s") ? 1000 : 1);
    assert(row.p95_ms <= bound && bound <= 2.5 * row.p95_ms, `${cells[5]} is not the bucket of ${row.p95_ms} ms`);
  },

  async navigation() {
    const { data, child } = await host("eu-1");
    for (const name of ["search", "mail"]) await deploy(app(name, "hello"));
    const { page, link } = await prepare({ WEFT_DATA: data });
    await page.goto("/?view=apps&q=sea");
    await page.getByRole("heading", { name: "Sign in" }).waitFor();
    await page.goto(link);
    await page.getByText("search/api").waitFor();
    assert.equal(await page.getByText("mail").count(), 0);

    for (const key of ["/", "Control+a", ..."MAIL"]) await page.keyboard.press(key);
    await page.reload();
    await page.getByText("mail/api").press("Enter");
    await page.getByRole("heading", { name: "Limits" }).waitFor();
    await page.goBack();
    assert.equal(await page.getByLabel("Filter by name").inputValue(), "MAIL");

    await page.getByText("mail/api").waitFor();
    await page.getByText("Pause").press("Space");
    await deploy(app("mailer", "hello"));
    // Longer than the interval of refreshes.
    await sleep(2500);
    assert.equal(await page.getByText("mailer").count(), 0);
    await page.keyboard.press("Space");
    await page.getByText("mailer/api").waitFor();

    await page.goto("/?view=logs&q=deployment+changed");
    await page.getByText("deployment changed").first().waitFor();
    await page.getByLabel("Level").selectOption("error");
    await page.getByText("No lines.").waitFor();

    await page.goto("/?view=host&name=eu-1");
    await page
      .getByText(/[\d.]+ MiB/)
      .first()
      .waitFor();
    await page.locator("weft-chart canvas").first().waitFor();

    await page.goto("/?view=apps");
    await page.getByText("mailer/api").waitFor();
    child.kill("SIGKILL");
    await page.getByText(/no host answers.*Showing data from/).waitFor();
    assert(await page.getByText("mailer/api").isVisible());
  },

  async rights() {
    const { http, admin } = await host("eu-1");
    await post(http);
    const { token } = JSON.parse(await weft("token", "create", "watcher", "--role", "reader"));
    const before = await deadMessage();
    for (const [env, result, revision] of /** @type {const} */ ([
      [{ WEFT_SERVER: admin, WEFT_TOKEN: token }, /failed: /, 2],
      [{ WEFT_NATS: NATS, WEFT_NAMESPACE: "default" }, /: done/, 3],
    ])) {
      const page = await signIn(env);
      assert.equal(await page.getByRole("status").innerText(), "");
      assert.deepEqual(await deadMessage(), before);
      for (const [view, name] of [
        ["messages", "Retry"],
        ["schedules", "Run"],
        ["app&name=post", "Roll back"],
      ]) {
        await page.goto(`/?view=${view}`);
        await page.getByRole("button", { name }).click();
        await page.getByRole("status").getByText(result).waitFor();
      }
      assert.equal(JSON.parse(await weft("get", "apps")).apps[0].revision, revision);
    }
    await until("the message has failed again", async () => (await deadMessage())?.id > before.id);
  },

  async rollout() {
    await host("eu-1");
    await deploy(app("search", "config"));
    const release = () => deploy(app("search", "hello", {}, { rollout: { steps: ["25%"], each: "1h" } }), "--detach");
    await release();
    const page = await signIn();
    await page.goto("/?view=app&name=search");
    await page.getByText("Revision 2 has 25% of the calls").waitFor();
    await page.getByRole("button", { name: "Pause rollout" }).click();
    await page.getByText(": done").waitFor();
    await page.getByRole("link", { name: "Overview" }).click();
    await page.getByRole("link", { name: "Revision 2 of search is waiting" }).click();
    const abort = page.getByRole("button", { name: "Abort rollout" });
    await abort.waitFor();

    // A paused page still shows the rollout that another one has replaced.
    await page.getByText("Pause", { exact: true }).click();
    await weft("rollout", "abort", "search");
    await release();
    await abort.click();
    await page.getByText("is rolling out revision 3, not 2").waitFor();
    await page.getByText("Resume", { exact: true }).click();
    await page.getByText("Revision 3 has").waitFor();
    await abort.click();
    await page.getByText("aborted", { exact: true }).waitFor();
    assert.equal(JSON.parse(await weft("get", "apps")).apps[0].revision, 1);
  },

  async jobs() {
    const { http } = await host("eu-1");
    const links = {
      "wasi:keyvalue": { provider: "keys" },
      "weft:sql": { provider: "db" },
      "test:resilient/work": { actor: "api", queue: "db", retries: 0 },
    };
    const providers = {
      keys: { capability: "key-value", backend: "memory" },
      db: { capability: "sql", backend: "sqlite" },
    };
    await deploy(app("mail", "resilient", { links }, { providers }));
    await weft("sql", "mail", "CREATE TABLE ran (name TEXT, attempt BIGINT)");
    for (const query of ["name=flaky&how=flaky-1-k", "name=later&delay=3600000"])
      await send(`${http}/mail/enqueue?${query}`);
    const page = await signIn();
    await page.getByText("some jobs are dead").first().waitFor();
    await page.getByRole("link", { name: "jobs", exact: true }).click();
    await page.getByRole("row", { name: "dead 1" }).getByRole("link").click();
    await page.getByText("jobs enqueue").first().waitFor();
    await page.goBack();
    await page.getByRole("button", { name: "Retry dead" }).click();
    await until("the job has run", async () => (await weft("sql", "mail", "SELECT name FROM ran")).includes("flaky"));
    await page.getByRole("row", { name: "scheduled 0" }).getByRole("button", { name: "Cancel" }).click();
    await page.getByText("No jobs.").waitFor();
  },

  async looks() {
    await post((await host("eu-1")).http);
    const [page, { root_id }] = [await signIn(), await deadMessage()];
    for (const view of `overview hosts host&name=eu-1 provider&name=counts logs apps stores traces schedules messages events actor&name=api trace&id=${root_id} app&name=post`.split(
      " ",
    )) {
      await page.goto(`/?view=${view}&paused=true`);
      await page.locator("h1").waitFor();
      await page.evaluate(axe.source);
      for (const [size, colorScheme] of /** @type {const} */ ([
        [WIDE, "light"],
        [PHONE, "dark"],
      ])) {
        await page.setViewportSize(size);
        await page.emulateMedia({ colorScheme });
        const { violations } = await page.evaluate(() => axe.run({ resultTypes: ["violations"], preload: false }));
        assert.deepEqual(
          violations.map(({ help, nodes }) => `${view}, ${colorScheme}: ${help}: ${nodes[0].html}`),
          [],
        );
        assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), size.width, view);
      }
      assert.equal(await page.locator("main img, main i, [role=status] p").count(), 0, view);
    }
    assert(await page.getByText(MARKUP).isVisible());
  },

  async recording() {
    await post((await host("eu-1")).http);
    const page = await signIn();
    await page.goto(`/?view=trace&id=${(await deadMessage()).root_id}`);
    const [download] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("button", { name: "Download" }).click(),
    ]);
    await assert.rejects(weft("replay", await download.path()), { stdout: /it fails like the original, with trap/ });
  },

  async large() {
    const names = ["eu-1"];
    for (let at = 1; at < Number(process.env.CONSOLE_HOSTS ?? 1); at++)
      names.push(`${["eu", "us", "ap", "sa"][at % 4]}-${at + 1}`);
    for (const name of names) await host(name);
    const actors = Object.fromEntries(
      Array.from({ length: 50 }, (_, at) => [`actor-${at}`, { component: `${GUESTS}/hello.wasm` }]),
    );
    for (let at = 0; at < 20; at++) {
      await deploy({
        name: `app-${at}`,
        actors,
        routes: Object.keys(actors).map((actor) => ({ actor, path: `/${at}/${actor}` })),
      });
    }
    const page = await signIn();
    for (const view of ["overview", "hosts", "app&name=app-7", "apps"]) {
      const started = Date.now();
      await page.goto(`/?view=${view}`);
      await page.locator("h1").waitFor();
      const elements = await page.locator("*").count();
      console.log(`${view}: ${Date.now() - started} ms, ${elements} elements`);
      assert(elements < 2500);
    }
    assert(await page.getByText("Show all 1,000 rows").isVisible());
    await page.getByRole("searchbox").fill("app-9/actor-49");
    await page.getByRole("link", { name: "app-9/actor-49" }).waitFor();
  },
};

await run(SCENARIOS[process.argv[2]]);
