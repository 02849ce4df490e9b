// The requests of users, and the requests of actors to servers outside the lattice.

import { appOf, goodPercent, percent, percentile, rate, successTone } from "../format.js";
import { badge, link, matches, named, ordered, REQUEST_FIGURES, section, table, windowText } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** The name of the row for requests that have matched no route. */
const NO_ROUTE = "(no route)";

/** @param {Api["StatsRow"][]} rows */
const sumOf = (rows) => rows.reduce((sum, { calls }) => sum + calls, 0);

/** The number of requests with each status, as links to their traces. @param {Api["StatsRow"][]} rows @param {string} [app] */
function statusesOf(rows, app) {
  const byStatus = [...Map.groupBy(rows, ({ target }) => Number(target))].sort(([a], [b]) => (a || 1e3) - (b || 1e3));

  return byStatus.map(([status, all]) => {
    const count = sumOf(all).toLocaleString("en");
    if (!status) return badge(html`client left <b>${count}</b>`);

    const tone = status >= 500 ? "bad" : status >= 400 ? "warn" : "good";
    const q = `faas.trigger=http http.response.status_code=${status}${app ? ` ${app}/` : ""}`;
    return link({ view: "traces", q }, badge(html`${status} × <b>${count}</b>`, tone));
  });
}

/** The success, the statuses and the latency of the requests to all routes. @param {Api["Stats"]} stats @param {string} [app] */
export function requestSummary({ requests, statuses = [] }, app) {
  if (!requests) return "";

  const { calls, errors } = requests;
  const rejected = requests.rejected ?? 0;
  const routed = statuses.filter(({ name }) => name !== NO_ROUTE);
  const unrouted = sumOf(statuses) - sumOf(routed);
  const good = Math.max(0, calls - errors - rejected - (requests.unanswered ?? 0));
  const tone = successTone(good, errors, calls);
  const figures = [
    ["Good", `${goodPercent(good, calls)}%`, tone === "good" ? "" : tone],
    ["Rejected", percent({ calls, errors: rejected }), rejected ? "warn" : ""],
    ["Failed", percent({ calls, errors }), errors ? "bad" : ""],
    ["Rate", rate(requests.rate)],
    ["Median", percentile(requests.p50_ms)],
    ["95th percentile", percentile(requests.p95_ms)],
  ];
  return html`<section class="card summary" aria-label="Requests of users">
    <div class="row">
      <h2>Requests of users <span class="muted">${windowText()}</span></h2>
      ${statusesOf(routed, app)}
      ${unrouted ? badge(html`no route × <b>${unrouted.toLocaleString("en")}</b>`, "warn") : ""}
    </div>
    <dl>
      ${figures.map(
        ([label, value, tone]) =>
          html`<div>
            <dt>${label}</dt>
            <dd class=${tone ?? ""}>${value}</dd>
          </div>`,
      )}
    </dl>
  </section>`;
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
