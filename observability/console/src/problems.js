// The cards of problems, on the overview and on the page of each object that a problem concerns.

import { appOf, capital, clock, count, seconds, span } from "./format.js";
import { findIssues, isMinor, some } from "./issues.js";
import { link, prose } from "./ui.js";
import { html } from "./vendor/lit-html.js";

/** @param {Issue} issue */
export function card(issue) {
  const { title, reason, remedy, since, attempts, hosts, page } = issue;
  const facts = [
    since && `since ${clock(since)} (${span(seconds() - since)})`,
    hosts?.length && `on ${some(hosts)}`,
    attempts && `tried ${count(attempts, "time")}`,
  ];
  return html`<article class="card ${issue.kind === "ended" ? "ended" : isMinor(issue) ? "minor" : ""}">
    <div>
      <h2>${page ? link(page, title) : title}</h2>
      <span class="muted">${facts.filter(Boolean).join(" · ")}</span>
    </div>
    <p>${prose(capital(reason))}</p>
    ${remedy ? html`<p><b>What to do:</b> ${prose(capital(remedy))}</p>` : ""}
  </article>`;
}

/** The problems of an app, an actor or a provider. @param {import("./api.js").Reader} reader @param {string} name */
export async function problemsOf(reader, name) {
  const concerns = (/** @type {string | undefined} */ about) => about === name || appOf(about ?? "") === name;
  const issues = await findIssues(reader);
  return issues
    .filter(({ kind, page, about = [] }) => kind === "nats" || [page?.name?.toString(), ...about].some(concerns))
    .map(card);
}

/** @param {import("./api.js").Reader} reader @param {string} host */
export async function problemsOn(reader, host) {
  return (await findIssues(reader)).filter(({ hosts }) => hosts?.includes(host)).map(card);
}
