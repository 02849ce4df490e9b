// The first screen: what users experience, what is wrong, and the regions. Changes, endpoints and apps follow.

import { count, goodPercent, seconds, successTone } from "../format.js";
import { byCause, card, findProblems, hasEnded, isSerious } from "../problems.js";
import { charts, requestCharts } from "../charts.js";
import { heading, params, section, set, windows, windowS, windowText } from "../ui.js";
import { html } from "../vendor/lit-html.js";
import { appTable } from "./apps.js";
import { detailsOf, endpointsOf } from "./endpoints.js";
import { regions } from "./hosts.js";
import { eventTable } from "./lists.js";
import { busiestRoutes, requestSummary } from "./requests.js";

/** More cards would push the charts off the first screen. */
const SHOWN_MAX = 3;

/** The rules may miss a cause, so the requests of the last minute decide whether this is good news. @param {Sample[]} history */
function noProblem(history) {
  const lately = history.filter(({ end }) => end > seconds() - 60);
  const sum = (/** @type {"good" | "rejected" | "failed" | "unanswered"} */ result) =>
    lately.reduce((sum, { requests }) => sum + (requests?.[result] ?? 0), 0);

  const all = sum("good") + sum("rejected") + sum("failed") + sum("unanswered");
  const tone = successTone(sum("good"), sum("failed"), all);
  const doubt =
    tone === "good" ? "" : `, but ${goodPercent(sum("good"), all)}% of the last minute's requests were good`;
  return html`<span class=${tone}>No problem found${doubt}</span>`;
}

/** @type {View} */
export async function overview(reader) {
  const [all, history, stats, { apps }, hosts, changes, details] = await Promise.all([
    findProblems(reader),
    reader.history(),
    reader.stats(windowS()),
    reader.get("/v1/apps"),
    reader.optional("/v1/hosts"),
    reader.optional("/v1/events", { tail: 200 }, 4),
    detailsOf(reader),
  ]);
  const problems = byCause(all);
  // In an outage, standing advice must not push the regions and the charts off the first screen.
  const urgent = problems.some(isSerious)
    ? problems.filter(({ kind }) => kind !== "advice" && kind !== "far")
    : problems;
  const shown = params().all ? problems : urgent.slice(0, SHOWN_MAX);
  const more = html`<p><button @click=${() => set({ all: true })}>Show all ${problems.length}</button></p>`;
  const calm = reader.gaps.size ? "Not everything could be checked" : noProblem(history);
  const current = problems.filter((one) => !hasEnded(one) && (one.kind !== "advice" || one.needs_person));
  const events = changes?.events.filter(({ kind }) => kind !== "payloads") ?? [];
  return [
    heading(current.length ? count(current.length, "problem") : calm, windows()),
    requestSummary(stats),
    html`${shown.map(card)}${shown.length < problems.length ? more : ""}`,
    requestCharts(history, events) ?? charts(history, events),
    hosts && section("Hosts", regions(hosts, all)),
    section("Latest changes", eventTable(events.slice(-3))),
    busiestRoutes(stats),
    endpointsOf(details, 5),
    section(`Apps, ${windowText()}`, appTable(apps, stats, 10)),
  ];
}
