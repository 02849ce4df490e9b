// The charts of the pages: calls, the requests of users, the metrics of apps, jobs, log lines, and the memory of hosts.

import { STEP_S } from "./api.js";
import { chart } from "./chart.js";
import { compact, duration, goodPercent, percentile, rate, seconds, short, size, successTone } from "./format.js";
import { hue, HUES_LEN, matches, section, selection, windowS } from "./ui.js";
import { html } from "./vendor/lit-html.js";

/** A chart ends with the current sample only if that has this length in seconds. A shorter one would show a false dip. */
const SAMPLE_MIN_S = 5;
const NO_SAMPLES = html`<p class="muted">No samples in this time.</p>`;

/** @typedef {import("./chart.js").Line} Line */

/** Whether a sample that ends at `end` belongs into the charts of the chosen time. @param {number} end */
function isShown(end) {
  const { from, to } = selection() ?? { from: seconds() - windowS() - STEP_S, to: Infinity };
  return end >= from && end <= to;
}

/** @param {Sample[]} history */
const shownOf = (history) => history.filter(({ start, end }) => isShown(end) && end - start >= SAMPLE_MIN_S);

/** @param {Sample[]} samples @param {(sample: Sample) => number | undefined} count */
const perSecond = (samples, count) => samples.map((one) => (count(one) ?? 0) / Math.max(1, one.end - one.start));

/** A line that has its warning color only if it leaves zero. @param {string} label @param {string} tone @param {number[]} values @returns {Line} */
const warning = (label, tone, values) => ({ label, tone: values.some(Boolean) ? tone : "muted", values });

/** @param {(Pick<Sample, "p50_ms" | "p95_ms" | "p99_ms"> | null | undefined)[]} samples */
const percentiles = (samples) => ({
  format: percentile,
  axis: duration,
  lines: /** @type {const} */ (["p50", "p95", "p99"]).map((label, at) => ({
    label,
    tone: hue(at),
    values: samples.map((sample) => sample?.[`${label}_ms`] ?? null),
  })),
});

/**
 * The rate, the errors and the durations of calls.
 * @param {Sample[]} history
 * @param {Api["Event"][]} events
 * @param {string} things What is counted.
 */
export function charts(history, events, things = "Calls") {
  const shown = shownOf(history);
  if (!shown.length) return NO_SAMPLES;

  const base = { times: shown.map(({ end }) => end), events, format: rate };
  const calls = perSecond(shown, (sample) => sample.calls);
  const errors = perSecond(shown, (sample) => sample.errors);
  return html`<div class="grid">
    ${chart(things, { ...base, lines: [{ label: things, tone: "accent", values: calls }] })}
    ${chart("Errors", { ...base, lines: [warning("Errors", "bad", errors)] })}
    ${chart("Duration", { ...base, ...percentiles(shown) })}
  </div>`;
}

/** The results and the latency of users' requests. Without requests, there is no chart. @param {Sample[]} history @param {Api["Event"][]} events */
export function requestCharts(history, events) {
  const shown = shownOf(history);
  if (!shown.some(({ requests }) => requests)) return undefined;

  const base = { times: shown.map(({ end }) => end), events };
  const rateOf = (/** @type {"good" | "rejected" | "failed" | "unanswered"} */ result) =>
    perSecond(shown, ({ requests }) => requests?.[result]);
  const shares = shown.map(({ requests }) => {
    const all = requests ? requests.good + requests.rejected + requests.failed + (requests.unanswered ?? 0) : 0;
    return requests && all ? goodPercent(requests.good, all) : null;
  });
  const {
    good = 0,
    rejected = 0,
    failed = 0,
    unanswered = 0,
  } = shown.findLast(({ requests }) => requests)?.requests ?? {};
  const tone = successTone(good, failed, good + rejected + failed + unanswered);
  const results = [
    { label: "good", tone: "good", values: rateOf("good") },
    warning("rejected", "amber", rateOf("rejected")),
    warning("failed", "bad", rateOf("failed")),
    warning("client left", "accent", rateOf("unanswered")),
  ];

  return html`<div class="grid">
    ${chart("Success", {
      ...base,
      top: 100,
      format: (share) => `${share}%`,
      lines: [{ label: "Success", tone: tone === "warn" ? "amber" : tone, values: shares }],
    })}
    ${chart("Requests", { ...base, format: rate, lines: results })}
    ${chart("Latency", { ...base, ...percentiles(shown.map(({ requests }) => requests)) })}
  </div>`;
}

/** @param {Api["Curve"]} curve @returns {import("./chart.js").Format} */
function formatOf({ kind, unit }) {
  const per = kind === "counter" ? "/s" : "";
  if (unit === "By") return (bytes) => (bytes < 0 ? "-" : "") + size(Math.abs(bytes)) + per;
  if (!per && (unit === "s" || unit === "ms"))
    return (time) => (time < 0 ? "-" : "") + duration(Math.abs(time) * (unit === "s" ? 1000 : 1));

  // In OpenTelemetry, `1` and a name in braces mean that a value has no unit.
  const name = /^(1|\{.*\}|)$/.test(unit) ? "" : ` ${unit}`;
  return (value) => compact(value) + name + per;
}

/** @param {Api["Curve"]} curve @param {Api["CurvePoint"]} point */
function valueOf({ kind }, { value, count }) {
  if (kind === "histogram") return count ? value / count : null;
  return kind === "counter" ? value / STEP_S : value;
}

/** @param {string} title @param {Api["Curve"][]} curves @param {(curve: Api["Curve"]) => string} labelOf @param {Api["Event"][]} events */
function curveChart(title, curves, labelOf, events, holdsGauges = false) {
  const ends = new Set(curves.flatMap(({ points }) => points.map(({ end }) => end)));
  const last = Math.min(selection()?.to ?? Infinity, seconds());
  if (holdsGauges && curves[0].kind === "gauge")
    for (let end = Math.min(...ends); end <= last; end += STEP_S) ends.add(end);
  const times = [...ends].filter(isShown).sort((a, b) => a - b);
  if (!times.length) return "";

  const lines = curves.map((curve, at) => {
    const values = new Map(curve.points.map((point) => [point.end, valueOf(curve, point)]));
    // A gauge has points only where it was set, and keeps its value in between.
    const held = (/** @type {number} */ end) =>
      holdsGauges && curve.kind === "gauge" ? curve.points.findLast((point) => point.end <= end)?.value : null;
    return { label: labelOf(curve), tone: hue(at), values: times.map((end) => values.get(end) ?? held(end) ?? null) };
  });
  return chart(title, { times, lines, events, format: formatOf(curves[0]), isBytes: curves[0].unit === "By" });
}

/** @type {Record<Api["CurveKind"], string>} */
const MEANINGS = { counter: "rate", "up-down-counter": "sum", gauge: "last value", histogram: "mean" };

/** The metrics that actors record themselves. @param {Api["Curves"] | null | undefined} curves @param {Api["Event"][]} events */
export function metricCharts(curves, events) {
  const wanted = curves?.series.filter(({ owner, metric }) => matches(owner, metric)) ?? [];
  if (!wanted.length && !curves?.is_truncated) return "";

  const labelOf = (/** @type {Api["Curve"]} */ { attributes }) =>
    Object.entries(attributes)
      .map((pair) => pair.join("="))
      .join(", ") || "all";
  const metrics = Map.groupBy(wanted, ({ owner, metric, kind }) => `${metric} of ${short(owner)}, ${MEANINGS[kind]}`);
  const cut = curves?.is_truncated ? "The actors have more series than the console can show." : "";
  return section("Own metrics", [
    html`<div class="grid some">
      ${[...metrics].map(([title, all]) => curveChart(title, all, labelOf, events, true))}
    </div>`,
    html`<p class="muted">
      These charts lack the values that a host had recorded before it stopped or restarted. ${cut}
    </p>`,
  ]);
}

/** As many of the curves with the highest peaks as there are colors, in their order. @param {Api["Curve"][]} all */
function highest(all) {
  const peak = (/** @type {Api["Curve"]} */ { points }) => Math.max(...points.map(({ value }) => value));
  const largest = all.toSorted((a, b) => peak(b) - peak(a)).slice(0, HUES_LEN);
  return all.filter((curve) => largest.includes(curve));
}

/** The resident memory of the hosts that have had the most. @param {Api["Curves"] | null | undefined} curves @param {Api["Event"][]} events */
export function memoryChart(curves, events) {
  const all = curves?.series ?? [];
  const shown = highest(all);
  const title =
    shown.length < all.length
      ? `Memory of the ${shown.length} largest of ${all.length} running hosts`
      : "Memory since the start";
  return curveChart(title, shown, ({ owner }) => owner, events);
}

/** The jobs that are ready, for the actors with the highest backlogs. @param {Api["Curves"] | null | undefined} curves */
export function backlogChart(curves) {
  const wanted = curves?.series.filter(({ owner }) => matches(owner)) ?? [];
  return (
    curveChart("Jobs that are ready", highest(wanted), ({ owner }) => short(owner), []) ||
    html`<p class="muted">No job has waited in this time.</p>`
  );
}

/** The number of log lines over time, by level. @param {Record<string, string>[]} lines */
export function volumeChart(lines) {
  const ends = lines.map(({ timestamp }) => Math.ceil(seconds(timestamp) / STEP_S) * STEP_S);
  const last = selection()?.to ?? Math.ceil(seconds() / STEP_S) * STEP_S;
  /** @type {number[]} */
  const times = [];
  for (let end = ends.reduce((a, b) => Math.min(a, b), Infinity); end <= last; end += STEP_S) times.push(end);
  if (!times.length) return "";

  const byEnd = Map.groupBy(lines, (_, at) => ends[at]);
  const counts = (/** @type {(level: string) => boolean} */ isCounted) =>
    times.map((end) => byEnd.get(end)?.filter(({ level }) => isCounted(level)).length ?? 0);
  return chart(`Lines in ${STEP_S} s`, {
    times,
    events: [],
    format: compact,
    lines: [
      { label: "all", tone: "accent", values: counts(() => true) },
      warning(
        "warnings",
        "amber",
        counts((level) => level === "WARN"),
      ),
      warning(
        "errors",
        "bad",
        counts((level) => level === "ERROR"),
      ),
    ],
  });
}
