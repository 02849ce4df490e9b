// A graph of the last hour's calls and errors. Events are marked on it, so that a spike appears next to its cause.

import { clock, count, rate, sender, short } from "./format.js";
import { html, svg } from "./vendor/lit-html.js";

/** The graph of a lattice that has just started is at least this long. */
const LENGTH_MIN_S = 120;
/** Where the lanes end, and how high their bars get, in pixels. */
const [ERRORS, CALLS] = [
  { base: 90, height: 48 },
  { base: 146, height: 32 },
];
/** The width reserved for an event's label, in pixels. */
const LABEL_WIDTH = 130;

/** @param {Sample[]} history @param {Api["Event"][]} events */
export function timeline(history, events) {
  if (!history.length) return html`<p class="muted">No samples.</p>`;
  const end = history[history.length - 1].end;
  const start = Math.min(history[0].start, end - LENGTH_MIN_S);
  const x = (/** @type {number} */ at) => (100 * (at - start)) / (end - start);
  /** @param {string} name @param {typeof CALLS} lane @param {(sample: Sample) => number} value */
  const bars = (name, { base, height }, value) => {
    const perSecond = (/** @type {Sample} */ sample) => value(sample) / (sample.end - sample.start);
    const peak = Math.max(...history.map(perSecond));
    const each = history.filter(value).map((sample) => {
      const own = Math.max(1, (height * perSecond(sample)) / peak);
      return svg`<rect class=${name} x="${x(sample.start)}%" width="${0.9 * (x(sample.end) - x(sample.start))}%" y=${base - own} height=${own}>
        <title>${clock(sample.end)}: ${value(sample)} ${name}</title></rect>`;
    });
    const label = peak ? `${name}, up to ${rate(peak)}` : `no ${name}`;
    return svg`${each}<line x2="100%" y1=${base} y2=${base} /><text y=${base - height - 5}>${label}</text>`;
  };
  const shown = events.filter((event) => event.at >= start && event.kind !== "payloads").toReversed();
  let labelled = Infinity;
  const marks = shown.map((event) => {
    const [at, room] = [x(event.at), (100 * LABEL_WIDTH) / Math.min(innerWidth, 1100)];
    const left = at < room ? at : at - room;
    const fits = left + room <= labelled;
    if (fits) labelled = left;
    return svg`<g class="event"><title>${clock(event.at)} ${sender(event.by)}: ${event.message}</title>
      <line x1="${at}%" x2="${at}%" y1="18" y2=${CALLS.base} /><circle cx="${at}%" cy="20" r="4" />
      <text x="${at}%" y="11" text-anchor=${left < at ? "end" : "start"}>${fits ? label(event).slice(0, 20) : ""}</text></g>`;
  });
  // An actor that returns a 5xx response does not count as failed, so failed requests are considered too.
  const errors = bars("errors", ERRORS, (sample) => Math.max(sample.errors, sample.failed_requests));
  return html`<div class="card">
    <svg class="timeline" role="img" aria-label="Calls and errors, with ${count(shown.length, "event")}">
      ${marks}${errors}${bars("calls", CALLS, (sample) => sample.calls)}
      <text y="164">${clock(start)}</text>
      <text x="100%" y="164" text-anchor="end">${clock(end)}</text>
    </svg>
  </div>`;
}

/** @param {Api["Event"]} event */
function label({ kind, by, app, message }) {
  const change = by.includes("rollback") ? "rollback" : message.startsWith("-") ? "delete" : "deploy";
  return `${kind === "app" ? change : kind} ${short(app ?? "")}`;
}
