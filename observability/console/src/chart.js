// The element that draws a chart. Events are marked on it, so that a spike appears next to its cause. Dragging selects a time.

import { STEP_S } from "./api.js";
import { clock, seconds, sender, short } from "./format.js";
import { selection, set, windowS } from "./ui.js";
import { html, render } from "./vendor/lit-html.js";
import uPlot from "./vendor/uPlot.esm.js";

const HEIGHT = 150;
/** The chart of hosts that have just started covers at least this many seconds. */
const RANGE_MIN_S = 60;
/** The tooltip lists the events that lie within this many pixels of the pointer. */
const EVENT_REACH = 8;
/** A shorter drag is a click. */
const DRAG_MIN = 6;
/** The labels of the steps of a rollout, by the first word of their events. Other steps get only a dot. */
const ROLLOUT_STEPS = new Map([
  ["begins", "begins"],
  ["promoted", "promoted"],
  ["failed", "rolled back"],
  ["aborted", "aborted"],
]);
const POWERS_OF_TWO = Array.from({ length: 53 }, (_, power) => 2 ** power);

/**
 * @typedef {(value: number) => string} Format
 * @typedef {{ label: string, tone: string, values: (number | null)[] }} Line
 * @typedef {object} Content
 * @property {number[]} times
 * @property {Line[]} lines
 * @property {Api["Event"][]} events
 * @property {Format} format For the values of the lines.
 * @property {Format} [axis] For the labels of the axis, if they differ from the values.
 * @property {boolean} [isBytes] Whether the steps of the axis are powers of two.
 * @property {number} [top] The end of the axis, if the values have a limit.
 */

/** The label of an event that changes the code which serves an app. @param {Api["Event"]} event */
function labelOf({ kind, app, message }) {
  const [, revision, step = ""] = /revision (\d+)(?: \((\w+))?/.exec(message.split("; ")[0]) ?? [];
  if (!app || !revision) return undefined;
  if (kind === "app") return `${short(app)} rev. ${revision}`;

  const phase = kind === "rollout" && ROLLOUT_STEPS.get(step);
  return phase ? `${short(app)} rev. ${revision} ${phase}` : undefined;
}

/** One text for several labels, such as "shop rev. 2, 3, 4". @param {string[]} texts */
function joined(texts) {
  const start = (/** @type {string} */ text) => text.slice(0, text.indexOf("rev. ") + "rev. ".length);
  const shortened = texts.map((text, at) =>
    at && start(text) === start(texts[at - 1]) ? text.slice(start(text).length) : text,
  );
  return shortened.join(", ");
}

/** A chart that follows the width of its element and the colors of the page. */
class Chart extends HTMLElement {
  /** @type {uPlot | undefined} */
  #plot;
  /** The lines and the format for which the plot was set up. */
  #shape = "";
  /** @type {Content | undefined} */
  #content;
  #tip = Object.assign(document.createElement("div"), { className: "tip", hidden: true });
  #labels = Object.assign(document.createElement("div"), { className: "deploys" });
  #resizes = new ResizeObserver(() => this.#draw());

  /** @param {Content} content */
  set content(content) {
    this.#content = content;
    // A refresh must not move the axis under a drag.
    if (!this.#plot?.select.width) this.#draw();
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
    if (!this.#tip.isConnected) this.append(this.#tip, this.#labels);

    const shape = JSON.stringify([content.lines.map(({ tone }) => tone), content.top, content.isBytes]);
    /** @type {uPlot.AlignedData} */
    const data = [content.times, ...content.lines.map((line) => line.values)];
    if (!this.#plot || shape !== this.#shape) {
      this.#plot?.destroy();
      this.#plot = new uPlot(this.#options(content), data, this);
      this.#shape = shape;
    }

    this.#plot.setSize({ width: this.clientWidth, height: HEIGHT });
    this.#plot.setData(data);
  }

  /** The first and the last time of the axis. @returns {[number, number]} */
  #range() {
    const selected = selection();
    if (selected) return [selected.from, selected.to];

    const times = this.#content?.times ?? [];
    const end = times.at(-1) ?? seconds();
    return [Math.min(Math.max(end - windowS(), times[0] ?? 0), end - RANGE_MIN_S), end];
  }

  /** @param {Content} content @returns {uPlot.Options} */
  #options({ lines, top, isBytes }) {
    const axis = {
      stroke: () => this.#color("muted"),
      font: "11px system-ui, sans-serif",
      grid: { stroke: () => this.#color("line", 60), width: 1 },
      ticks: { show: false },
    };
    const timeLabel = (/** @type {number} */ at) => {
      const [start, end] = this.#range();
      return new Date(at * 1000).toTimeString().slice(0, end - start > 300 ? 5 : 8);
    };
    const valueLabel = (/** @type {number} */ value) =>
      value && this.#content ? (this.#content.axis ?? this.#content.format)(value) : "0";

    return {
      width: this.clientWidth,
      height: HEIGHT,
      padding: [18, 30, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: true, y: false, setScale: false, dist: DRAG_MIN } },
      scales: {
        x: { range: () => this.#range() },
        y: { range: (_, min, max) => [Math.min(0, min * 1.1), top ?? (Math.max(0, max * 1.1) || 1)] },
      },
      axes: [
        { ...axis, size: 26, space: 64, values: (_, times) => times.map(timeLabel) },
        { ...axis, size: 60, ...(isBytes && { incrs: POWERS_OF_TWO }), values: (_, values) => values.map(valueLabel) },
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
      hooks: {
        draw: [(plot) => this.#markEvents(plot)],
        setCursor: [(plot) => this.#showTip(plot)],
        setSelect: [(plot) => this.#selectTime(plot)],
      },
    };
  }

  /** Widens the dragged time to whole samples, and makes it the time of all pages. @param {uPlot} plot */
  #selectTime(plot) {
    const { left, width } = plot.select;
    plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
    if (width < DRAG_MIN) return;

    const [from, to] = [left, left + width].map((x) => plot.posToVal(x, "x") / STEP_S);
    history.pushState(null, "", location.href);
    set({ from: Math.floor(from) * STEP_S, to: Math.ceil(to) * STEP_S });
  }

  /** Draws a line with a label for each deploy, and a dot for each other event. The tooltip describes them. @param {uPlot} plot */
  #markEvents(plot) {
    const { ctx, bbox } = plot;
    const [start, end] = this.#range();
    // The last sample may end some seconds before the latest event.
    const shown = this.#content?.events.filter(({ at }) => at >= start && (at <= end || !selection())) ?? [];
    /** @type {{ text: string, x: number }[]} */
    const labels = [];

    ctx.save();
    for (const event of shown) {
      const [x, text] = [Math.min(plot.valToPos(event.at, "x", true), bbox.left + bbox.width), labelOf(event)];
      if (text) {
        ctx.fillStyle = this.#color("muted", 70);
        ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height);
        labels.push({ text, x: x / devicePixelRatio });
        continue;
      }

      const hasEnded = event.message.includes(" again ");
      ctx.fillStyle = this.#color(event.kind !== "outage" ? "muted" : hasEnded ? "good" : "bad");
      ctx.beginPath();
      ctx.arc(x, bbox.top + bbox.height, 3 * devicePixelRatio, 0, 2 * Math.PI);
      ctx.fill();
    }
    ctx.restore();
    this.#placeLabels(labels);
  }

  /** Labels that would overlap become one label, so that no deploy is missing. @param {{ text: string, x: number }[]} labels */
  #placeLabels(labels) {
    this.#labels.replaceChildren();
    /** @type {{ element: HTMLElement, members: typeof labels, left: number }[]} */
    const placed = [];

    for (const label of labels) {
      const group = { element: this.#labels.appendChild(document.createElement("span")), members: [label], left: 0 };
      for (;;) {
        const { element, members } = group;
        element.textContent = joined(members.map(({ text }) => text));
        const middle = (members[0].x + label.x) / 2;
        group.left = Math.max(0, Math.min(middle - element.offsetWidth / 2, this.clientWidth - element.offsetWidth));

        const before = placed.at(-1);
        if (!before || before.left + before.element.offsetWidth + 8 <= group.left) break;
        members.unshift(...before.members);
        placed.pop()?.element.remove();
      }
      group.element.style.left = `${group.left}px`;
      placed.push(group);
    }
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

/** A chart with its title, and with the last value of each line. @param {string} title @param {Content} content */
export function chart(title, content) {
  const { lines, events, format } = content;
  const latest = lines.map(({ label, tone, values }) => {
    const value = values.at(-1) ?? values.at(-2);
    return html`<span
      ><span class="key ${tone}"></span>${label === title ? "" : label}
      <b>${value == null ? "–" : format(value)}</b></span
    >`;
  });

  return html`<div class="card chart">
    <h2>${title}</h2>
    <div class="row">${latest}</div>
    <weft-chart
      role="img"
      aria-label="${title} over time"
      .content=${{ ...content, events: events.filter(({ kind }) => kind !== "payloads") }}
    ></weft-chart>
  </div>`;
}
