// Hosts by region.

import { memoryChart } from "../charts.js";
import { clock, count, size } from "../format.js";
import {
  badge,
  FIGURES,
  figuresOf,
  heading,
  input,
  link,
  matches,
  named,
  section,
  table,
  windows,
  windowS,
} from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { membersOf } from "./members.js";

/** Groups both live and gone hosts by region. @param {Api["Hosts"]} listed */
function byRegion({ hosts, gone = [] }) {
  const there = hosts.map((host) => {
    const [state] = [
      host.standing === "suspect" && "suspect",
      host.conditions && count(host.conditions, "condition"),
      host.cordoned && "cordoned",
      host.state === "ready" && host.pending_components && `${count(host.pending_components, "component")} to compile`,
      host.state,
    ].filter(Boolean);
    return { ...host, state, tone: /** @type {"good" | "warn" | "bad"} */ (state === "ready" ? "good" : "warn") };
  });
  const all = [
    ...gone.map((host) => ({
      ...host,
      controller: false,
      state: `${host.drained || host.stopped ? "stopped" : "gone"} since ${clock(host.since)}`,
      tone: /** @type {"warn" | "bad"} */ (host.drained || host.stopped ? "warn" : "bad"),
    })),
    ...there,
  ];
  return [...Map.groupBy(all, (host) => host.labels?.region ?? "default")].sort(([a], [b]) => a.localeCompare(b));
}

/** @param {Api["Hosts"]} listed @param {Api["LatticeProblem"][]} problems */
export function regions(listed, problems) {
  const cards = byRegion(listed).map(([region, hosts]) => {
    const each = hosts.map(({ host, state, tone }) =>
      link({ view: "host", name: host }, badge(tone === "good" ? host : `${host}: ${state}`, tone)),
    );
    const isDown = hosts.every(({ host }) => problems.some(({ kind, object }) => kind === "host" && object === host));
    return html`<div class="card">
      <h3>${region} <span class="muted">${count(hosts.length, "host")}</span> ${isDown ? badge("down", "bad") : ""}</h3>
      <div class="row">${each}</div>
    </div>`;
  });
  return html`<div class="grid">${cards}</div>`;
}

/** @param {Api["HostFacts"] | undefined} facts */
const processorsOf = (facts) =>
  facts?.processors_used == null ? "–" : `${facts.processors_used.toFixed(2)} of ${facts.processors}`;

/** @param {number | null | undefined} bytes */
const sizeOrDash = (bytes) => (bytes == null ? "–" : size(bytes));

/** @type {View} */
export async function hosts(reader) {
  const [listed, stats, diagnostics, members, curves] = await Promise.all([
    reader.get("/v1/hosts"),
    reader.stats(windowS()),
    reader.optional("/v1/diagnostics", {}, 10),
    membersOf(reader),
    reader.curves({}),
  ]);
  const controllers = listed.hosts.some((host) => host.controller)
    ? await reader.optional("/v1/controllers")
    : undefined;
  const isHeard = (/** @type {{ host: string, state: unknown }} */ { host, state }) =>
    state !== "suspect" && !reader.silent.has(host) && !listed.gone?.some((gone) => gone.host === host);
  const tables = byRegion(listed).map(([region, all]) => {
    const rows = all
      .filter((host) => matches(host.host, host.state, ...Object.values(host.labels ?? {})))
      .map((host) => ({ ...host, ...figuresOf(stats.hosts, host.host) }));
    const factsOf = (/** @type {{ host: string }} */ { host }) =>
      diagnostics?.hosts.find((facts) => facts.host === host);
    return rows.length
      ? section(
          region,
          table(`hosts in ${region}`, rows, [
            ["Host", (row) => named("host", row.host), "name"],
            ["State", (row) => badge(row.state, row.tone)],
            ["Controller", (row) => controllers?.controllers.find((one) => one.name === row.host)?.role, "wide"],
            ["Zone", (row) => row.labels?.zone, "wide"],
            ["Version", (row) => row.version, "wide"],
            ["Processors", (row) => processorsOf(factsOf(row)), "number wide"],
            ["Memory", (row) => sizeOrDash(factsOf(row)?.memory_bytes), "number wide"],
            ["Disk left", (row) => sizeOrDash(factsOf(row)?.disk_available_bytes), "number wide"],
            // A host that does not answer has no figures, which must not look like "no errors".
            ...FIGURES.filter(([title]) => title !== "p50").map(
              ([title, cell, kind]) =>
                /** @type {Column<(typeof rows)[0]>} */ ([title, (row) => (isHeard(row) ? cell(row) : "–"), kind]),
            ),
          ]),
        )
      : "";
  });
  return [heading("Hosts", input("Filter hosts"), windows()), memoryChart(curves, []), tables, members];
}
