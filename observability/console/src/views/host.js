// One host: its resources, calls, actors, stores and log.

import { post } from "../api.js";
import { charts, memoryChart } from "../charts.js";
import { size, span } from "../format.js";
import { problemsOn } from "../problems.js";
import {
  action,
  badge,
  facts,
  FIGURES,
  figuresOf,
  heading,
  link,
  LOAD,
  named,
  notify,
  ordered,
  section,
  table,
  windows,
  windowS,
} from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { logTable } from "./logs.js";

/** @param {number | null | undefined} part @param {number | null | undefined} whole */
const bytesOf = (part, whole) => (part == null ? undefined : size(part) + (whole ? ` of ${size(whole)}` : ""));

/** A button that runs `weft drain`. @param {string} host @param {boolean} movesData */
function drainButton(host, movesData) {
  const question = `Move the actors ${movesData ? "and the data " : ""}of ${host} to other hosts`;
  const run = async () => {
    if (!confirm(`${question}?`)) return;
    notify(`Draining ${host}, which can take minutes …`);
    try {
      const drained = await post("/v1/console/drain", { host, move_data: movesData });
      if (!drained.may_stop) notify(`${host} should not be stopped yet: ${drained.reasons.join(". Also, ")}.`);
      else if (drained.streams) notify(`${host} is drained, but still serves streams: ${drained.streams} remain.`);
      else notify(`${host} can be stopped.`);
    } catch (error) {
      notify(`The drain of ${host} failed: ${error instanceof Error ? error.message : error}`);
    }
  };
  return html`<button @click=${run} title=${question}>${movesData ? "Drain and move data" : "Drain"}</button>`;
}

/** @type {View} */
export async function host(reader, { name }) {
  const [listed, problems] = await Promise.all([reader.get("/v1/hosts", { name }), problemsOn(reader, name)]);
  const [own] = listed.hosts;
  if (!own) return [heading(["Host ", name, " ", badge(listed.gone?.length ? "gone" : "unknown", "bad")]), problems];
  const [stats, history, diagnostics, { actors }, { providers }, changes, lines, ofLattice, curves] = await Promise.all(
    [
      reader.get("/v1/stats", { window_s: windowS(), until: reader.until, host: name, limit: 5000 }),
      reader.history(undefined, { host: name }),
      reader.optional("/v1/diagnostics", {}, 4),
      reader.get("/v1/actors", {}, 4),
      reader.get("/v1/providers"),
      reader.optional("/v1/events", { tail: 200 }, 4),
      reader.optional("/v1/logs", { host: name, tail: 20 }, 4),
      // The operations of a store are counted on the hosts of its callers.
      reader.stats(windowS()),
      reader.curves({ host: name }),
    ],
  );
  const measured = diagnostics?.hosts.find((one) => one.host === name);
  const here = actors.filter(({ placed_on }) => !placed_on || placed_on.includes(name));
  const stores = providers
    .filter((one) => one.host === name)
    .map((one) => ({ ...one, ...figuresOf(ofLattice.providers, one.name) }));
  const change = { host: name, by: "console" };
  const buttons = [
    drainButton(name, false),
    stores.length ? drainButton(name, true) : "",
    own.cordoned
      ? action("Uncordon", `Let the planner place actors on ${name} again`, "/v1/cordons", change, "DELETE")
      : "",
  ];
  return [
    heading(["Host ", name], own.cordoned ? badge("cordoned", "warn") : "", own.labels ? buttons : "", windows()),
    problems,
    facts([
      [
        "Processors in use",
        measured?.processors_used == null
          ? undefined
          : `${measured.processors_used.toFixed(2)} of ${measured.processors}`,
      ],
      ["Memory", bytesOf(measured?.memory_bytes, measured?.memory_limit_bytes)],
      ["Disk available", bytesOf(measured?.disk_available_bytes, measured?.disk_bytes)],
      ["Uptime", measured?.uptime_s == null ? undefined : span(measured.uptime_s)],
      ["Version", own.version],
      [
        "Labels",
        Object.entries(own.labels ?? {})
          .map((pair) => pair.join("="))
          .join(", ") || "none",
      ],
    ]),
    charts(history, changes?.events ?? []),
    memoryChart(curves, changes?.events ?? []),
    section(
      "Actors",
      table(
        "actors",
        ordered(here.map((actor) => figuresOf(stats.actors, actor.name))),
        [["Actor", (row) => named("actor", row.name), "name"], ...FIGURES, ...LOAD],
        15,
      ),
    ),
    section(
      "Stores on this host",
      table("stores", stores, [
        ["Provider", (row) => named("provider", row.name), "name"],
        ["Backend", (row) => row.backend],
        ...FIGURES,
      ]),
    ),
    section("Log", [
      logTable(lines ?? [], 20),
      html`<p>${link({ view: "logs", host: name }, "Search the whole log")}</p>`,
    ]),
  ];
}
