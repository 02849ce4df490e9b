// One host: its resources, calls, actors, stores and log.

import { charts } from "../charts.js";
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

/** @type {View} */
export async function host(reader, { name }) {
  const [listed, problems] = await Promise.all([reader.get("/v1/hosts", { name }), problemsOn(reader, name)]);
  const [own] = listed.hosts;
  if (!own) return [heading(["Host ", name, " ", badge(listed.gone?.length ? "gone" : "unknown", "bad")]), problems];
  const [stats, history, diagnostics, { actors }, { providers }, changes, lines, ofLattice] = await Promise.all([
    reader.get("/v1/stats", { window_s: windowS(), host: name, limit: 5000 }),
    reader.history(undefined, { host: name }),
    reader.optional("/v1/diagnostics", {}, 4),
    reader.get("/v1/actors", {}, 4),
    reader.get("/v1/providers"),
    reader.optional("/v1/events", { tail: 200 }, 4),
    reader.optional("/v1/logs", { host: name, tail: 20 }, 4),
    // The operations of a store are counted on the hosts of its callers.
    reader.stats(windowS()),
  ]);
  const measured = diagnostics?.hosts.find((one) => one.host === name);
  const here = actors.filter(({ placed_on }) => !placed_on || placed_on.includes(name));
  const stores = providers
    .filter((one) => one.host === name)
    .map((one) => ({ ...one, ...figuresOf(ofLattice.providers, one.name) }));
  const change = { host: name, by: "console" };
  const drain = own.cordoned
    ? action("Uncordon", `Let the planner place actors on ${name} again`, "/v1/cordons", change, "DELETE")
    : action(
        "Drain",
        `Move the planned actors of ${name} to other hosts (stores stay, and the host keeps running)`,
        "/v1/cordons",
        { ...change, drain: true },
        "PUT",
      );
  return [
    heading(["Host ", name], own.cordoned ? badge("cordoned", "warn") : "", own.labels ? drain : "", windows()),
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
