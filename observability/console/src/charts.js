// Charts of rates, errors and durations. Events are marked on them, so that a spike appears next to its cause.

import { clock, duration, rate, seconds, sender } from "./format.js";
import { windowS } from "./ui.js";
import { html, render } from "./vendor/lit-html.js";
import uPlot from "./vendor/uPlot.esm.js";

const HEIGHT = 150;
/** A chart ends with the current sample only if that has this length in seconds. A shorter one would show a false dip. */
const SAMPLE_MIN_S = 5;
/** The chart of hosts that have just started covers at least this many seconds. */
const RANGE_MIN_S = 60;
/** The tooltip lists the events that lie within this many pixels of the pointer. */
const EVENT_REACH = 8;

/**
 * @typedef {{ label: string, tone: string, values: (number | null)[] }} Line
 * @typedef {{ times: number[], lines: Line[], events: Api["Event"][], format: (value: number) => string }} Content
 */

/** A chart that follows the width of its element and the colors of the page. */
class Chart extends HTMLElement {
  /** @type {uPlot | undefined} */
  #plot;
  /** @type {Content | undefined} */
  #content;
  #tip = Object.assign(document.createElement("div"), { className: "tip", hidden: true });
  #resizes = new ResizeObserver(() => this.#draw());

  /** @param {Content} content */
  set content(content) {
    this.#content = content;
    this.#draw();
  }

  connectedCallback() {
    this.#resizes.observe(this);
  }

  disconnectedCallback() {
    this.#resizes.disconnect();
    this.#plot?.destroy();
    this.#plot = undefined;
  }

  /** A canvas can't use CSS variables, so the browser resolves them through the tooltip. @param {string} name */
  #color(name, opacity = 100) {
    this.#tip.style.outlineColor = `color-mix(in srgb, var(--${name}) ${opacity}%, transparent)`;
    return getComputedStyle(this.#tip).outlineColor;
  }

  #draw() {
    const content = this.#content;
    if (!content || !this.clientWidth) return;
    if (!this.#tip.isConnected) this.append(this.#tip);
    /** @type {uPlot.AlignedData} */
    const data = [content.times, ...content.lines.map((line) => line.values)];
    this.#plot ??= new uPlot(this.#options(content), data, this);
    this.#plot.setSize({ width: this.clientWidth, height: HEIGHT });
    this.#plot.setData(data);
  }

  /** @param {Content} content @returns {uPlot.Options} */
  #options({ lines, format }) {
    const axis = {
      stroke: () => this.#color("muted"),
      font: "11px system-ui, sans-serif",
      grid: { stroke: () => this.#color("line", 60), width: 1 },
      ticks: { show: false },
    };
    const timeLabel = (/** @type {number} */ at) =>
      new Date(at * 1000).toTimeString().slice(0, end() - start() > 300 ? 5 : 8);
    const end = () => this.#content?.times.at(-1) ?? seconds();
    const start = () => Math.min(Math.max(end() - windowS(), this.#content?.times[0] ?? 0), end() - RANGE_MIN_S);
    return {
      width: this.clientWidth,
      height: HEIGHT,
      padding: [12, 26, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false } },
      scales: { x: { range: () => [start(), end()] }, y: { range: (_, __, max) => [0, max * 1.1 || 1] } },
      axes: [
        { ...axis, size: 26, space: 64, values: (_, times) => times.map(timeLabel) },
        { ...axis, size: 62, values: (_, values) => values.map((value) => (value ? format(value) : "0")) },
      ],
      series: [
        {},
        ...lines.map(({ tone }) => ({
          stroke: () => this.#color(tone),
          fill: lines.length > 1 ? undefined : () => this.#color(tone, 14),
          width: 1.75,
          points: { size: 3, fill: () => this.#color(tone) },
        })),
      ],
      hooks: { draw: [(plot) => this.#markEvents(plot)], setCursor: [(plot) => this.#showTip(plot)] },
    };
  }

  /** Draws a dot for each event above the chart, where it covers no line. The tooltip has its description. @param {uPlot} plot */
  #markEvents(plot) {
    const { ctx, bbox } = plot;
    ctx.save();
    for (const event of this.#content?.events ?? []) {
      const x = Math.min(plot.valToPos(event.at, "x", true), bbox.left + bbox.width);
      if (x < bbox.left) continue;
      ctx.fillStyle = this.#color(
        event.kind !== "outage" ? "muted" : event.message.includes(" again ") ? "good" : "bad",
      );
      ctx.beginPath();
      ctx.arc(x, bbox.top - 6 * devicePixelRatio, 3.5 * devicePixelRatio, 0, 2 * Math.PI);
      ctx.fill();
    }
    ctx.restore();
  }

  /** @param {uPlot} plot */
  #showTip(plot) {
    const { idx: at, left = -1 } = plot.cursor;
    this.#tip.hidden = at == null || left < 0;
    if (at == null || !this.#content) return;
    const { times, lines, events, format } = this.#content;
    const near = events.filter((event) => Math.abs(plot.valToPos(event.at, "x") - left) <= EVENT_REACH).slice(-3);
    const value = (/** @type {number | null} */ value) => (value == null ? "–" : format(value));
    this.#tip.classList.toggle("left", left > plot.over.clientWidth / 2);
    render(
      html`<b>${clock(times[at])}</b>
        ${lines.map(({ label, values }) => html`<div>${label}: ${value(values[at])}</div>`)}
        ${near.map(({ by, message }) => html`<div class="muted">${message.split("; ")[0]} (${sender(by)})</div>`)}`,
      this.#tip,
    );
  }
}
customElements.define("weft-chart", Chart);

/**
 * The charts of a page.
 * @param {Sample[]} history
 * @param {Api["Event"][]} events
 * @param {string} things What is counted.
 */
export function charts(history, events, things = "Calls") {
  const shown = history.filter(({ start, end }) => end > seconds() - windowS() - 10 && end - start >= SAMPLE_MIN_S);
  if (!shown.length) return html`<p class="muted">No samples yet.</p>`;
  /** @param {(sample: Sample) => number} count */
  const perSecond = (count) => shown.map((sample) => count(sample) / Math.max(1, sample.end - sample.start));
  /** @param {string} title @param {Content["format"]} format @param {Line[]} lines */
  const chart = (title, format, lines) => {
    const marked = events.filter(({ kind }) => kind !== "payloads");
    const latest = lines.map(({ label, tone, values }) => {
      const value = values.at(-1) ?? values.at(-2);
      return html`<span
        ><span class="key ${tone}"></span>${lines.length > 1 ? label : ""}
        <b>${value == null ? "–" : format(value)}</b></span
      >`;
    });
    return html`<div class="card chart">
      <h2>${title}</h2>
      <div class="row">${latest}</div>
      <weft-chart
        role="img"
        aria-label="${title} over time"
        .content=${{ times: shown.map(({ end }) => end), lines, events: marked, format }}
      ></weft-chart>
    </div>`;
  };
  // A host of an older version does not count a 5xx response as an error of its actor.
  const errors = perSecond((sample) => Math.max(sample.errors, sample.failed_requests));
  return html`<div class="grid">
    ${chart(things, rate, [{ label: things, tone: "accent", values: perSecond((sample) => sample.calls) }])}
    ${chart("Errors", rate, [{ label: "Errors", tone: "bad", values: errors }])}
    ${chart("Duration", duration, [
      { label: "p50", tone: "good", values: shown.map((sample) => sample.p50_ms ?? null) },
      { label: "p95", tone: "accent", values: shown.map((sample) => sample.p95_ms ?? null) },
      { label: "p99", tone: "warn", values: shown.map((sample) => sample.p99_ms ?? null) },
    ])}
  </div>`;
}
