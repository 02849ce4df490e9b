// The logs of all hosts, in the order of time.

import { volumeChart } from "../charts.js";
import { clock, seconds, short } from "../format.js";
import { badge, heading, input, link, matches, select, selection, table, windows, windowS } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** The lines that are read from each host, and the lines that are shown. */
const [READ_MAX, SHOWN_MAX] = [1000, 200];

/** The fields that have their own column or place. */
const PLACED = new Set([
  "timestamp",
  "level",
  "target",
  "message",
  "actor",
  "logged_by",
  "root_id",
  "invocation",
  "detail",
]);

/** The fields of the host and of the actor's logger, each as `name=value`. @param {Record<string, unknown>} line */
function fieldsOf({ attributes, ...own }) {
  const ofActor = Object.entries(attributes instanceof Object ? attributes : attributes ? { attributes } : {});
  const fields = [...Object.entries(own).filter(([name]) => !PLACED.has(name)), ...ofActor];
  return fields.map(([name, value]) => `${name}=${value instanceof Object ? JSON.stringify(value) : value}`);
}

/** The local time of a line, with its milliseconds. @param {Record<string, string>} line */
function timeOf({ timestamp, root_id: id }) {
  const text = `${clock(seconds(timestamp))}.${String(new Date(timestamp).getMilliseconds()).padStart(3, "0")}`;
  return id ? link({ view: "trace", id }, text) : text;
}

/** @param {Record<string, string>} line */
const isWanted = (line) => line.message && matches(...[...PLACED].map((name) => line[name]), ...fieldsOf(line));

/** A message with its fields. A backtrace is folded. @param {Record<string, string>} line */
function messageOf(line) {
  const text = html`${line.message} <span class="muted">${fieldsOf(line).join(" ")}</span>`;
  return line.detail
    ? html`<details>
        <summary>${text}</summary>
        <pre>${line.detail}</pre>
      </details>`
    : text;
}

/** The last `tail` lines. @param {Record<string, string>[]} lines @param {number} tail */
export function logTable(lines, tail, isNewestFirst = false) {
  // The digits after the millisecond decide between lines of one invocation.
  const time = (/** @type {Record<string, string>} */ line) => line.timestamp.replace("Z", "");
  const rows = lines
    .filter(isWanted)
    .sort((a, b) => (time(a) < time(b) ? -1 : 1))
    .slice(-tail);
  return table(
    "lines",
    isNewestFirst ? rows.toReversed() : rows,
    [
      ["At", timeOf, "name"],
      ["Level", ({ level }) => badge(level, level === "ERROR" ? "bad" : level === "WARN" ? "warn" : ""), "wide"],
      ["Message", messageOf, "text log"],
      ["From", (line) => `${short(line.actor ?? "")} ${line.logged_by}`, "name wide muted"],
    ],
    tail,
  );
}

/** @type {View} */
export async function logs(reader, { actor, host, level }) {
  // The time is rounded, so that refreshes can share an answer.
  const { from, to } = selection() ?? { from: Math.floor((seconds() - windowS()) / 10) * 10 };
  const [since, until] = [from, to].map((at) => at && new Date(at * 1000).toISOString());
  const [lines, { actors }, hosts] = await Promise.all([
    reader.get("/v1/logs", { actor, host, hosts: !host, level, since, until, tail: READ_MAX }, 2),
    reader.get("/v1/actors", {}, 10),
    reader.optional("/v1/hosts"),
  ]);
  const limits = `The page shows the last ${SHOWN_MAX} matching lines, newest first. The chart and the text filter cover the last ${READ_MAX} lines of each host.`;
  return [
    heading(
      "Logs",
      input("Filter lines"),
      select("Level", "level", [
        ["", "Any level"],
        ["warn", "Warnings and errors"],
        ["error", "Errors"],
      ]),
      select("Host", "host", [["", "All hosts"], ...(hosts?.hosts ?? []).map(({ host }) => [host, host])]),
      select("Actor", "actor", [["", "All actors"], ...actors.map(({ name }) => [name, short(name)])]),
      windows(),
    ),
    volumeChart(lines.filter(isWanted)),
    logTable(lines, SHOWN_MAX, true),
    html`<p class="muted">${limits}</p>`,
  ];
}
