// One actor: where it runs, its calls, limits, traces and log.

import { charts, metricCharts } from "../charts.js";
import { problemsOf } from "../problems.js";
import { appOf, duration, size } from "../format.js";
import { facts, FIGURES, heading, link, LOAD, named, ordered, section, table, windows, windowS } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { detailsOf, endpointsOf, statementsOf } from "./endpoints.js";
import { logTable } from "./logs.js";
import { serversOf } from "./requests.js";
import { traceFilters, traceQuery, traceTable } from "./traces.js";

/** @type {View} */
export async function actor(reader, params) {
  const [{ name, limits, placed_on, start_up }] = (await reader.get("/v1/actors", { name: params.name })).actors;
  const [problems, history, changes, stats, { traces }, lines, details, curves] = await Promise.all([
    problemsOf(reader, name),
    reader.history(name),
    reader.optional("/v1/events", { name: appOf(name), tail: 200 }, 4),
    reader.stats(windowS(), name),
    reader.get("/v1/traces", { ...traceQuery(params), actor: name, limit: 10 }),
    reader.get("/v1/logs", { actor: name, hosts: true, tail: 20 }, 4),
    detailsOf(reader, name),
    reader.curves({ name }),
  ]);
  const hosts = ordered(stats.hosts.filter((row) => row.calls || !placed_on || placed_on.includes(row.name)));
  return [
    heading([named("app", appOf(name)), name.slice(appOf(name).length)], windows()),
    problems,
    charts(history, changes?.events ?? []),
    table("hosts", hosts, [["Host", (row) => named("host", row.name), "name"], ...FIGURES, ...LOAD], 10),
    endpointsOf(details),
    statementsOf(details),
    serversOf(stats),
    metricCharts(curves, changes?.events ?? []),
    section(
      "Calls",
      table(
        "calls",
        ordered(stats.calls),
        [["From and to", (row) => [named("actor", row.name), " → ", named("actor", row.target ?? "")]], ...FIGURES],
        10,
      ),
    ),
    section("Traces", [html`<div class="row">${traceFilters()}</div>`, traceTable(traces)]),
    start_up ? section("Start-up", facts([["Runs on this host", start_up]])) : null,
    section("Limits", html`<dl class="card">${Object.entries(limits).map(limit)}</dl>`),
    section("Log", [logTable(lines, 20), html`<p>${link({ view: "logs", actor: name }, "Search the whole log")}</p>`]),
  ];
}

/** The name of a limit ends with its unit. @param {[string, unknown]} entry */
function limit([key, value]) {
  const [, name, unit] = /^(.*?)(_ms|_bytes|_len)?$/.exec(key) ?? [];
  const shown =
    unit === "_ms"
      ? duration(Number(value)).replace(/\.0+ /, " ")
      : unit === "_bytes"
        ? size(Number(value))
        : String(value);
  return html`<div>
    <dt>${name.replaceAll("_", " ")}</dt>
    <dd>${shown}</dd>
  </div>`;
}
