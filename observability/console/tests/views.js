// Checks the views other than the console during a fault: `weft top`, `weft doctor`, traces and Prometheus's alerts.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { resolve as resolvePath } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { FOLDER, NATS, WAIT_MS, WEFT } from "./lattice.js";

/** The other views are checked only if this variable names the program, because that takes longer. */
const { TEST_PROMETHEUS: PROMETHEUS } = process.env;

/**
 * What each view must say about a fault.
 * @typedef {object} Expected
 * @property {RegExp} top
 * @property {RegExp} doctor
 * @property {RegExp} [trace] Missing if the fault affects no request.
 * @property {string} alert
 */

/** Runs a command, and returns its exit code and all its output. @param {string} nats @param {...string} args */
const command = (nats, ...args) =>
  /** @type {Promise<{ code: unknown, text: string }>} */ (
    new Promise((resolve) =>
      execFile(WEFT, [...args, "--nats", nats], { env: {} }, (error, stdout, stderr) =>
        resolve({ code: error?.code ?? 0, text: stdout + stderr }),
      ),
    )
  );

/** @param {string} view @param {RegExp} expected @param {() => Promise<string>} read */
async function expectText(view, expected, read) {
  for (const started = Date.now(); ; await sleep(300)) {
    const text = await read();
    if (expected.test(text)) return console.log(`${view}: ${text.match(expected)?.[0]}`);
    assert(Date.now() - started < WAIT_MS, `${view} does not match ${expected}: ${text}`);
  }
}

/** Starts Prometheus with the alerting rules, and returns its address. @param {string} program @param {string[]} targets */
async function prometheus(program, targets) {
  // The rules wait for three minutes without metrics, which is shortened here.
  writeFileSync(`${FOLDER}/rules.yaml`, readFileSync("../../alerts/rules.yaml", "utf8").replaceAll("[3m]", "[5s]"));
  const config = {
    global: { scrape_interval: "1s", evaluation_interval: "1s" },
    rule_files: ["rules.yaml"],
    scrape_configs: [{ job_name: "weft", static_configs: [{ targets }] }],
  };
  writeFileSync(`${FOLDER}/prometheus.yaml`, JSON.stringify(config));
  const free = createServer();
  await once(free.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (free.address()).port}`;
  await once(free.close(), "close");
  const args = ["--config.file=prometheus.yaml", "--storage.tsdb.path=tsdb", `--web.listen-address=${address}`];
  args.push(`--web.external-url=http://${address}`, `--web.user-assets=${resolvePath("../../alerts")}`);
  const child = spawn(program, args, { cwd: FOLDER, stdio: "ignore" });
  process.on("exit", () => child.kill("SIGKILL"));
  return address;
}

/**
 * Starts to watch hosts. Returns a function that checks the views after a fault.
 * @param {{ monitor: string }[]} hosts
 * @returns {Promise<(expected: Expected) => Promise<void>>}
 */
export async function watch(hosts, nats = NATS) {
  if (!PROMETHEUS) return async () => {};
  const address = await prometheus(
    PROMETHEUS,
    hosts.map(({ monitor }) => new URL(monitor).host),
  );
  /** @param {string} query */
  const ask = (query) =>
    fetch(`http://${address}/api/v1/query?${new URLSearchParams({ query })}`).then(
      (response) => response.text(),
      String,
    );
  await expectText("scrapes", /"value":\[[\d.]+,"3"\]/, () => ask("count(weft_build_info)"));
  const lastTrace = async () => {
    for (const filter of [["--failed"], ["--over", "250ms"]]) {
      const { code, text } = await command(nats, "get", "traces", ...filter, "--limit", "1");
      const id = /^[\da-f]{32}/m.exec(text)?.[0];
      if (id || code) return id ? (await command(nats, "trace", id)).text : text;
    }
    return "no trace";
  };
  return async ({ top, doctor, trace, alert }) => {
    await expectText("top", top, async () => (await command(nats, "top")).text);
    await expectText("doctor", doctor, async () => {
      const { code, text } = await command(nats, "doctor", "--exit-code");
      return code === 1 ? text : `exit code ${code}`;
    });
    if (trace) await expectText("trace", trace, lastTrace);
    // An alert that is pending has seen the fault. `alerts/tests.yaml` tests when it begins to fire.
    await expectText("alert", new RegExp(alert), () => ask("ALERTS"));
    const { data } = await (await fetch(`http://${address}/api/v1/alerts`)).json();
    for (const { labels, annotations } of data.alerts) {
      const runbook = await (await fetch(annotations.runbook)).text();
      assert(runbook.includes(`id="${new URL(annotations.runbook).hash.slice(1)}">${labels.alertname}<`));
    }
  };
}
