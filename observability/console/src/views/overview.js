// The first screen: what is wrong, then what changed, hosts and apps.

import { count, span } from "../format.js";
import { findIssues } from "../issues.js";
import { card } from "../problems.js";
import { charts } from "../charts.js";
import { heading, params, section, set, windows, windowS } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { appTable } from "./apps.js";
import { regions } from "./hosts.js";
import { eventTable } from "./lists.js";

/** Issues that are shown before the rest of the page. */
const SHOWN_MAX = 8;

/** @type {View} */
export async function overview(reader) {
  const [issues, history, stats, { apps }, hosts, changes] = await Promise.all([
    findIssues(reader),
    reader.history(),
    reader.stats(windowS()),
    reader.get("/v1/apps"),
    reader.optional("/v1/hosts"),
    reader.optional("/v1/events", { tail: 200 }, 4),
  ]);
  const shown = params().all ? issues : issues.slice(0, SHOWN_MAX);
  const more = html`<p><button @click=${() => set({ all: true })}>Show all ${issues.length}</button></p>`;
  const calm = reader.gaps.size ? "Not everything could be checked" : html`<span class="good">Nothing is wrong</span>`;
  const current = issues.filter(({ kind }) => kind !== "ended");
  const events = changes?.events.filter(({ kind }) => kind !== "payloads") ?? [];
  return [
    heading(current.length ? count(current.length, "problem") : calm, windows()),
    html`${shown.map(card)}${shown.length < issues.length ? more : ""}`,
    section("Changes and errors", [charts(history, events), eventTable(events.slice(-3))]),
    hosts && section("Hosts", regions(hosts)),
    section(`Apps, last ${span(windowS())}`, appTable(apps, stats, 10)),
  ];
}
