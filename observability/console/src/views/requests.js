// The requests of users, and the requests of actors to servers outside the lattice.

import { appOf, rate, span } from "../format.js";
import { badge, matches, named, ordered, REQUEST_FIGURES, section, table, windowS } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** One line about the requests to all routes. @param {Api["Stats"]} stats */
export function requestSummary({ routes }) {
  const sum = (/** @type {"calls" | "errors" | "rejected" | "rate"} */ field) =>
    routes.reduce((total, row) => total + (row[field] ?? 0), 0);
  const [all, failed, rejected] = [sum("calls"), sum("errors"), sum("rejected")];
  if (!all) return "";

  // The share is rounded down, so that a failure never hides behind 100%.
  const good = Math.floor((1000 * (all - failed - rejected)) / all) / 10;
  return html`<p class="row">
    <span class="muted">Requests of users, last ${span(windowS())}: ${rate(sum("rate"))}</span>
    ${badge(`${good}% good`, good >= 99 ? "good" : "")} ${badge(`${rejected} rejected`, rejected ? "warn" : "")}
    ${badge(`${failed} failed`, failed ? "bad" : "")}
  </p>`;
}

/** The routes with the most errors and requests. @param {Api["Stats"]} stats */
export function busiestRoutes({ routes }) {
  if (!routes.length) return "";
  return section(
    "Routes",
    table(
      "routes",
      ordered(routes),
      [
        ["Route", (row) => row.target, "name"],
        ["App", (row) => named("app", appOf(row.name)), "name wide"],
        ...REQUEST_FIGURES,
      ],
      5,
    ),
  );
}

/** @param {Api["Stats"]} stats */
export function serversOf({ servers = [] }) {
  const rows = ordered(servers.filter((row) => matches(row.name, row.target)));
  if (!rows.length) return "";
  return section(
    "Outside servers",
    table(
      "servers",
      rows,
      [
        ["Server", (row) => row.target, "name"],
        ["Actor", (row) => named("actor", row.name), "name wide"],
        ...REQUEST_FIGURES,
      ],
      10,
    ),
  );
}
