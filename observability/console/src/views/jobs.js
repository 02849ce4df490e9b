// Queues and their jobs.

import { backlogChart } from "../charts.js";
import { clock, count, short, span } from "../format.js";
import { action, badge, heading, input, link, matches, named, prose, section, table, windows } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** @param {Api["Job"]} job */
function actions({ actor, id, state }) {
  if (state === "running") return "";
  const body = { actor, ids: [id] };
  return [
    state === "ready" ? "" : action("Retry", `Run this job of ${short(actor)} now`, "/v1/jobs/retry", body),
    " ",
    action("Cancel", `Delete this job of ${short(actor)} permanently`, "/v1/jobs/cancel", body),
  ];
}

/** @param {Api["JobQueue"]} queue */
const retryDead = ({ actor, dead }) =>
  dead
    ? action("Retry dead", `Run ${count(dead, "dead job")} of ${short(actor)} again`, "/v1/jobs/retry", {
        actor,
        state: "dead",
      })
    : "";

/** @type {View} */
export async function jobs(reader) {
  const [listed, curves] = await Promise.all([
    reader.get("/v1/jobs", { limit: 200 }, 4),
    reader.curves({ backlog: true }),
  ]);
  for (const error of listed.errors) reader.gaps.add(error);
  const queues = listed.queues.filter((row) => matches(row.actor, row.provider));
  const shown = listed.jobs.filter((row) => matches(row.actor, row.provider, row.function, row.state, row.id));
  const note = listed.is_truncated ? "These are not all jobs: `weft get jobs ACTOR --state STATE` selects others." : "";
  return [
    heading("Jobs", input("Filter jobs"), windows()),
    backlogChart(curves),
    section(
      "Queues",
      table("queues", queues, [
        ["Actor", (row) => named("actor", row.actor), "name"],
        ["Stored in", (row) => named("provider", row.provider), "name wide"],
        ["Ready", (row) => row.ready, "number"],
        ["Scheduled", (row) => row.scheduled, "number wide"],
        ["Running", (row) => row.running, "number wide"],
        ["Dead", (row) => (row.dead ? badge(String(row.dead), "bad") : 0), "number"],
        ["Oldest", (row) => (row.ready ? span(row.oldest_ms / 1000) : ""), "number"],
        ["Action", retryDead],
      ]),
    ),
    section("Jobs", [
      html`<p class="muted">${prose(note)}</p>`,
      table("jobs", shown, [
        [
          "Created",
          ({ created, root_id: id }) => (id ? link({ view: "trace", id }, clock(created)) : clock(created)),
          "name wide",
        ],
        ["Function", (row) => `${short(row.actor)}: ${row.function}`, "text"],
        ["State", (row) => badge(row.state, row.state === "dead" ? "bad" : row.reason ? "warn" : "")],
        ["Attempts", (row) => row.attempts, "number wide"],
        ["Due", (row) => row.due && clock(row.due), "name wide"],
        ["Last failure", (row) => row.reason, "text wide"],
        ["Action", actions],
      ]),
    ]),
  ];
}
