// The values of SQL statements.
import type { Value as Tagged } from "weft:sql/types@0.1.0";
import { toBytes } from "../host.ts";

/** An integer is a `bigint` only if a `number` cannot hold it exactly. */
export type Value = null | boolean | number | bigint | string | Uint8Array;
/** A `Date` is sent as a string in the format of ISO 8601. */
export type Parameter = Value | Date | ArrayBuffer;
export type Row = Record<string, Value>;

export function tagged(value: Parameter, at: number): Tagged {
  switch (typeof value) {
    case "string":
      return { tag: "text", val: value };
    case "boolean":
      return { tag: "boolean", val: value };
    case "number":
      return Number.isSafeInteger(value) ? { tag: "integer", val: BigInt(value) } : { tag: "real", val: value };
    case "bigint":
      if (BigInt.asIntN(64, value) !== value) throw new RangeError(`parameter ${at + 1} does not fit into 64 bits`);
      return { tag: "integer", val: value };
  }
  if (value === null) return { tag: "null" };
  if (value instanceof Date) return { tag: "text", val: value.toISOString() };
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return { tag: "blob", val: toBytes(value) };
  const remedy =
    value === undefined ? "pass null" : "convert it, for example with JSON.stringify, or use @weft/sdk/postgres";
  throw new TypeError(`parameter ${at + 1} has the type ${typeof value}, which SQL does not have: ${remedy}`);
}

export interface Table {
  columns: string[];
  rows: Value[][];
  /** The types of the columns, as Postgres names them. Other databases have none. It is not enumerable. */
  types?: string[];
}

/** A statement, its parameters, and whether its rows are wanted as objects instead of as a table. */
export type Query = [string, Tagged[], boolean];

export const objectsOf = ({ columns, rows }: Table): Row[] =>
  rows.map((row) => Object.fromEntries(columns.map((column, at) => [column, row[at]])));
