// The first screen: what is wrong, then what changed, hosts and apps.

import { capital, clock, count, seconds, span } from "../format.js";
import { findIssues, isMinor, some } from "../issues.js";
import { timeline } from "../timeline.js";
import { heading, link, params, prose, section, set } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { appTable } from "./apps.js";
import { regions } from "./hosts.js";
import { eventTable } from "./lists.js";

/** Issues that are shown before the rest of the page. */
const SHOWN_MAX = 8;

/** @type {View} */
export async function overview(reader, { window }) {
  const [issues, history, stats, { apps }, hosts, changes] = await Promise.all([
    findIssues(reader),
    reader.history(),
    reader.stats(window),
    reader.get("/v1/apps"),
    reader.optional("/v1/hosts"),
    reader.optional("/v1/events", { tail: 200 }, 4),
  ]);
  const shown = params().all ? issues : issues.slice(0, SHOWN_MAX);
  const more = html`<p><button @click=${() => set({ all: true })}>Show all ${issues.length}</button></p>`;
  const calm = reader.gaps.size ? "Not everything could be checked" : html`<span class="good">Nothing is wrong</span>`;
  const events = changes?.events ?? [];
  return [
    heading(issues.length ? count(issues.length, "problem") : calm),
    html`${shown.map(card)}${shown.length < issues.length ? more : ""}`,
    section("Changes and errors", [timeline(history, events), eventTable(events.slice(-3))]),
    hosts && section("Hosts", regions(hosts)),
    section(`Apps, last ${span(Number(window ?? 60))}`, appTable(apps, stats, 10)),
  ];
}

/** @param {Issue} issue */
function card(issue) {
  const { title, reason, remedy, since, attempts, hosts, page } = issue;
  const facts = [
    since && `since ${clock(since)} (${span(seconds() - since)})`,
    hosts?.length && `on ${some(hosts)}`,
    attempts && `tried ${count(attempts, "time")}`,
  ];
  return html`<article class="card ${isMinor(issue) ? "minor" : ""}">
    <div>
      <h2>${page ? link(page, title) : title}</h2>
      <span class="muted">${facts.filter(Boolean).join(" · ")}</span>
    </div>
    <p>${prose(capital(reason))}</p>
    ${remedy ? html`<p><b>What to do:</b> ${prose(capital(remedy))}</p>` : ""}
  </article>`;
}
