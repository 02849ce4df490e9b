// One actor: where it runs, its calls, limits, traces and log.

import { appOf, duration, size } from "../format.js";
import { FIGURES, heading, input, LOAD, named, ordered, section, table, windows } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { logTable, traceFilters, traceQuery, traceTable } from "./traces.js";

/** @type {View} */
export async function actor(reader, params) {
  const [{ name, limits, placed_on }] = (await reader.get("/v1/actors", { name: params.name })).actors;
  const [stats, { traces }, lines] = await Promise.all([
    reader.stats(params.window, name),
    reader.get("/v1/traces", { ...traceQuery(params), actor: name, limit: 10 }),
    reader.get("/v1/logs", { actor: name, hosts: true, tail: 100 }, 4),
  ]);
  const hosts = ordered(stats.hosts.filter((row) => row.calls || !placed_on || placed_on.includes(row.name)));
  return [
    heading([named("app", appOf(name)), name.slice(appOf(name).length)], windows()),
    table("hosts", hosts, [["Host", (row) => row.name, "name"], ...FIGURES, ...LOAD], 10),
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
    section("Limits", html`<dl class="card">${Object.entries(limits).map(limit)}</dl>`),
    section("Log, newest first", [html`<div class="row">${input("Filter lines")}</div>`, logTable(lines, -1)]),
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
