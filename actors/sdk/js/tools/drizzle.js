// Gives Drizzle the faster function for rows in runtime/drizzle-rows.js.
import { createHash } from "node:crypto";
import { SDK } from "./project.js";

/** The digest of the function that tests/drizzle-rows.js compares with. Any other version of it stays in use. */
const KNOWN = "478be6e257bcc33305c830d016a338a61f797b16d5558136062b5aa984f5ea28";

/** Returns the code of Drizzle's utils.js, with unchanged line numbers. @type {(code: string) => string} */
export function withFastRows(code) {
  const original = code.match(/^function mapResultRow\([^]*?^\}/m)?.[0] ?? "";
  if (createHash("sha256").update(original).digest("hex") !== KNOWN) return code;
  return `${code.replace("function mapResultRow(", "function mapAnyRow(")}
import { rowMapper } from ${JSON.stringify(`${SDK}runtime/drizzle-rows.js`)};
const mapResultRow = rowMapper(mapAnyRow, (field) => is(field, Column) ? field : is(field, SQL) ? field.decoder : undefined);`;
}
