// Gets rows from the host as JSON, which the engine parses natively.
import * as host from "weft:sql-batch/json-rows@0.1.0";
import type { Transaction } from "weft:sql/database@0.1.0";
import type { StoreError } from "../errors.ts";
import { errorOf, warm } from "../host.ts";
import { described } from "./failures.ts";
import { type Query, type Row, type Table, type Value, objectsOf } from "./values.ts";

interface Encoded {
  columns?: string[];
  types?: string[];
  rows: Record<string | number, Value>[];
  exact: (
    [number, string | number, "integer" | "real", string] | [number, string | number, "blob", [number, number]]
  )[];
}

function decoded({ json, blobs }: host.Outcomes, asObjects: boolean): (Row[] | Table | number)[] {
  // The text is empty while the build warms the bindings.
  const outcomes = JSON.parse(json || "[]");
  for (let at = 0; at < outcomes.length; at++) {
    if (typeof outcomes[at] === "number") continue;
    const { columns, types, rows, exact }: Encoded = outcomes[at];
    for (let next = 0; next < exact.length; next++) {
      const { 0: row, 1: column, 2: kind, 3: value } = exact[next];
      rows[row][column] =
        typeof value !== "string" ? blobs.slice(value[0], value[1]) : kind === "real" ? Number(value) : BigInt(value);
    }
    outcomes[at] = !columns ? rows : asObjects ? objectsOf(outcomes[at]) : { columns, rows };
    if (types && !asObjects) Object.defineProperty(outcomes[at], "types", { value: types });
  }
  return outcomes;
}

export function query({ 0: text, 1: params, 2: asObjects }: Query, within?: Transaction): Row[] | Table {
  const outcomes = within ? host.queryWithin(within, text, params, asObjects) : host.query(text, params, asObjects);
  return decoded(outcomes, asObjects)[0] as Row[] | Table;
}

/** Runs at least the first of `queries`, and returns the outcomes of those that have run. */
export function overlap(queries: Query[]): (Row[] | Table | StoreError)[] {
  return host
    .overlap(queries)
    .map(({ tag, val }, at) =>
      tag === "ok" ? (decoded(val, queries[at][2])[0] as Row[] | Table) : described(errorOf(val), at),
    );
}

export function batch(statements: host.Statement[]): (Row[] | number)[] {
  return decoded(host.batch(statements), true) as (Row[] | number)[];
}

warm(() => batch([{ text: "statement", params: [], returnsRows: true }]));
