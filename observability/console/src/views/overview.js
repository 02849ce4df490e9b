// The first screen: what is wrong, then what changed, hosts and apps.

import { count, span } from "../format.js";
import { card, findProblems, hasEnded } from "../problems.js";
import { charts } from "../charts.js";
import { heading, params, section, set, windows, windowS } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { appTable } from "./apps.js";
import { regions } from "./hosts.js";
import { eventTable } from "./lists.js";

/** Problems that are shown before the rest of the page. */
const SHOWN_MAX = 8;

/** @type {View} */
export async function overview(reader) {
  const [problems, history, stats, { apps }, hosts, changes] = await Promise.all([
    findProblems(reader),
    reader.history(),
    reader.stats(windowS()),
    reader.get("/v1/apps"),
    reader.optional("/v1/hosts"),
    reader.optional("/v1/events", { tail: 200 }, 4),
  ]);
  const shown = params().all ? problems : problems.slice(0, SHOWN_MAX);
  const more = html`<p><button @click=${() => set({ all: true })}>Show all ${problems.length}</button></p>`;
  const calm = reader.gaps.size ? "Not everything could be checked" : html`<span class="good">Nothing is wrong</span>`;
  const current = problems.filter((problem) => !hasEnded(problem));
  const events = changes?.events.filter(({ kind }) => kind !== "payloads") ?? [];
  return [
    heading(current.length ? count(current.length, "problem") : calm, windows()),
    html`${shown.map(card)}${shown.length < problems.length ? more : ""}`,
    section("Changes and errors", [charts(history, events), eventTable(events.slice(-3))]),
    hosts && section("Hosts", regions(hosts)),
    section(`Apps, last ${span(windowS())}`, appTable(apps, stats, 10)),
  ];
}
