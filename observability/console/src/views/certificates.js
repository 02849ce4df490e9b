// The host names of routes, and the state of their certificates.

import { clock } from "../format.js";
import { badge, matches, prose, section, table } from "../ui.js";

/** @type {Record<string, "good" | "warn" | "bad">} */
const TONES = { valid: "good", file: "good", blocked: "warn", failing: "bad" };

/** The names of one app, or of all. @param {import("../api.js").Reader} reader @param {string} [app] */
export async function certificatesOf(reader, app) {
  const listed = await reader.optional("/v1/certificates", {}, 4);
  const rows = listed?.certificates.filter((row) => (!app || row.apps.includes(app)) && matches(row.name, ...row.apps));
  if (!rows?.length) return "";

  return section(
    "Certificates",
    table("certificates", rows, [
      ["Name", (row) => row.name, "name"],
      ["State", (row) => badge(row.state, TONES[row.state])],
      ["Expires", (row) => row.expires && clock(row.expires), "name"],
      ["Next order", (row) => row.next_order && clock(row.next_order), "name wide"],
      ["Note", (row) => prose(row.state === "off" ? "`weft https enable` orders it" : (row.note ?? "")), "text"],
    ]),
  );
}
