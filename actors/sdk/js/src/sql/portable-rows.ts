// Replaces rows.ts in a build with `--portable`. It uses only the interface that all releases of Weft have.
import * as database from "weft:sql/database@0.1.0";
import type { Value as Tagged } from "weft:sql/types@0.1.0";
import type * as fast from "./rows.ts";
import { type Value, objectsOf } from "./values.ts";

function plain(value: Tagged): Value {
  if (value.tag === "null") return null;
  return value.tag === "integer" && Number.isSafeInteger(Number(value.val)) ? Number(value.val) : value.val;
}

/** Copies an array of the bindings into the app's realm. `Array.from` is much slower in an interpreter. */
function copied<T, U>(items: T[], convert: (item: T) => U): U[] {
  const copy: U[] = [];
  for (let at = 0, length = items.length; at < length; at++) copy[at] = convert(items[at]);
  return copy;
}

export const query: typeof fast.query = ([text, params, asObjects], within) => {
  const { columns, rows } = (within ?? database).query(text, params);
  const table = { columns: Array.from(columns), rows: copied(rows, (row) => copied(row, plain)) };
  return asObjects ? objectsOf(table) : table;
};

export const overlap: typeof fast.overlap = (queries) => [query(queries[0])];

export const batch: typeof fast.batch = () => {
  throw new TypeError("a build with --portable has no batches: use a transaction, or build without that option");
};
