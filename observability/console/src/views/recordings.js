// The recordings of a request or an app.

import { download, search } from "../api.js";
import { clock, short } from "../format.js";
import { badge, notify, section, table } from "../ui.js";
import { html } from "../vendor/lit-html.js";

/** @param {string} id */
const save = (id) =>
  download(`/v1/recording${search({ id })}`, `${id}.recording.json`).catch((error) =>
    notify(`The download failed: ${error.message}`),
  );

/** A section that is empty if nothing was recorded. @param {import("../api.js").Reader} reader @param {string} title @param {Query} query */
export async function recordingsOf(reader, title, query) {
  const listed = await reader.optional("/v1/recordings", query, 4);
  if (!listed?.recordings.length) return "";
  return section(
    title,
    table("recordings", listed.recordings, [
      ["At", (row) => clock(row.at_ms / 1000), "wide"],
      ["Call", (row) => `${short(row.actor)} ${row.call}`, "call"],
      ["Outcome", (row) => badge(row.outcome, row.failed ? "bad" : "")],
      [
        "Replay",
        (row) => (row.incomplete ? `Incomplete: ${row.incomplete}` : html`<code>weft replay ${row.id}</code>`),
        "text wide",
      ],
      ["File", (row) => html`<button @click=${() => save(row.id)}>Download</button>`, "number"],
    ]),
  );
}
