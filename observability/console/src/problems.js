// The cards of problems, on the overview and on the page of each object that a problem concerns. The host decides what
// is a problem.

import { appOf, capital, clock, count, seconds, short, span } from "./format.js";
import { link, prose } from "./ui.js";
import { html } from "./vendor/lit-html.js";

/** @typedef {Api["LatticeProblem"]} Problem */

/** Problems of these kinds do not necessarily affect any call. */
const MINOR = new Set(["rollout", "waiting", "policy", "schedule", "messages", "far", "advice"]);

/** The first few names. @param {string[]} names */
const some = (names) => names.slice(0, 5).join(", ") + (names.length > 5 ? ` and ${names.length - 5} more` : "");

/** @param {Problem} problem */
export const hasEnded = ({ kind }) => kind === "ended" || kind === "drained";

/** All problems, with causes first. @param {import("./api.js").Reader} reader */
export async function findProblems(reader) {
  const { problems, unchecked } = await reader.get("/v1/problems");
  for (const gap of unchecked) reader.gaps.add(gap);
  return problems;
}

/** Whether an actor runs nowhere, or a provider is not available. @param {Problem[]} problems @param {string} name */
export const isDown = (problems, name) =>
  problems.some(
    ({ kind, condition, object }) =>
      object === name && (condition === "actor-unplaced" || (kind === "store" && condition != null)),
  );

/** The page with more about a problem. @param {Problem} problem @returns {Query | undefined} */
function pageOf({ kind, app, object }) {
  if (kind === "disk" || kind === "advice") return undefined;
  if (kind === "schedule") return { view: "schedules" };
  if (kind === "messages") return { view: "messages" };
  if (["saturated", "failing", "route"].includes(kind)) return { view: "actor", name: object };
  return app ? { view: "app", name: app } : { view: "hosts" };
}

/** @param {Problem} problem */
export function card(problem) {
  const { kind, reason, remedy, since, attempts, hosts, effects } = problem;
  const [title, page] = [capital(problem.title), pageOf(problem)];
  const facts = [
    since && `since ${clock(since)} (${span(seconds() - since)})`,
    hosts?.length && `on ${some(hosts)}`,
    attempts && `tried ${count(attempts, "time")}`,
  ];
  const affected = effects?.map((subject) => subject.split(" ").map(short).join(" "));
  return html`<article class="card ${hasEnded(problem) ? "ended" : MINOR.has(kind) ? "minor" : ""}">
    <div>
      <h2>${page ? link(page, title) : title}</h2>
      <span class="muted">${facts.filter(Boolean).join(" · ")}</span>
    </div>
    <p>${prose(capital(reason))}${affected?.length ? `. Affected: ${some(affected)}.` : ""}</p>
    ${remedy ? html`<p><b>What to do:</b> ${prose(capital(remedy))}.</p>` : ""}
  </article>`;
}

/** The problems of an app, an actor or a provider. @param {import("./api.js").Reader} reader @param {string} name */
export async function problemsOf(reader, name) {
  const concerns = (/** @type {string} */ affected) => affected === name || appOf(affected) === name;
  return (await findProblems(reader))
    .filter(({ kind, app, affects = [] }) => kind === "nats" || app === name || affects.some(concerns))
    .map(card);
}

/** @param {import("./api.js").Reader} reader @param {string} host */
export async function problemsOn(reader, host) {
  return (await findProblems(reader)).filter(({ hosts }) => hosts?.includes(host)).map(card);
}
