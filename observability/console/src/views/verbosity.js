// The log level and the sampling of an app, which `weft verbose` raises for a limited time.

import { clock, sender, short } from "../format.js";
import { action, badge } from "../ui.js";
import { html } from "../vendor/lit-html.js";

const DURATION_MIN = 15;

/** @param {Api["App"]} app */
export const raiseVerbosity = ({ name }) =>
  action(
    "Log and trace more",
    `Log the debug lines of ${short(name)} and sample all of its requests, for ${DURATION_MIN} minutes`,
    "/v1/verbosity",
    { app: name, level: "debug", sample: "100%", duration_s: 60 * DURATION_MIN, by: "console" },
    "PUT",
  );

/** @param {Api["App"]} app */
export function raisedVerbosity({ name, verbosity }) {
  if (!verbosity) return "";

  const { level, sample_percent: share, until, by } = verbosity;
  const effects = [level && `the log level is ${level}`, share && `${share}% of the requests are sampled`];
  const question = `Return ${short(name)} to the usual log level and sampling`;
  return html`<div class="card row">
    ${badge("verbose", "accent")} Until ${clock(until)}, ${effects.filter(Boolean).join(", and ")}.
    <span class="muted">Set by ${sender(by)}</span>
    ${action("Stop", question, "/v1/verbosity", { app: name, by: "console" }, "DELETE")}
  </div>`;
}
