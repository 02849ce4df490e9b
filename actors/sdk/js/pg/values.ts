// Converts the host's rows and errors back to what a Postgres server sends, so that pg's own parsers apply.
import { bufferOf } from "../node/buffer.ts";
import { StoreError } from "../src/errors.ts";
import type { Value } from "../src/sql.ts";

/** The OID of each type, and the OID of its array. */
const OIDS: Record<string, number[] | undefined> = {
  ...{ bool: [16, 1000], bytea: [17, 1001], name: [19, 1003], int8: [20, 1016], int2: [21, 1005], int4: [23, 1007] },
  ...{ text: [25, 1009], oid: [26, 1028], json: [114, 199], xml: [142, 143], cidr: [650, 651], float4: [700, 1021] },
  ...{ float8: [701, 1022], inet: [869, 1041], bpchar: [1042, 1014], varchar: [1043, 1015], date: [1082, 1182] },
  ...{ time: [1083, 1183], timestamp: [1114, 1115], timestamptz: [1184, 1185], interval: [1186, 1187] },
  ...{ numeric: [1700, 1231], void: [2278], uuid: [2950, 2951], jsonb: [3802, 3807], int4range: [3904, 3905] },
  ...{
    numrange: [3906, 3907],
    tsrange: [3908, 3909],
    tstzrange: [3910, 3911],
    daterange: [3912, 3913],
    int8range: [3926, 3927],
  },
};
const UNKNOWN_OID = 705;

export const oidOf = (type: string): number =>
  (type[0] === "_" ? OIDS[type.slice(1)]?.[1] : OIDS[type]?.[0]) ?? UNKNOWN_OID;

export function textOf(value: Value): string | null {
  if (value === null || typeof value === "string") return value;
  if (typeof value === "boolean") return value ? "t" : "f";
  return typeof value === "object" ? `\\x${bufferOf(value).toString("hex")}` : `${value}`;
}

const STATE_OF_KIND: Record<string, string | undefined> = {
  unique: "23505",
  "not-null": "23502",
  "foreign-key": "23503",
  busy: "40001",
  "deadline-exceeded": "57014",
  denied: "42501",
  "too-large": "54000",
  unavailable: "08006",
  "may-have-committed": "08007",
};

/** The host reports these errors under one kind, so only the server's English message tells them apart. */
const STATE_OF_MESSAGE: [RegExp, string][] = [
  [/violates check constraint/, "23514"],
  [/violates exclusion constraint/, "23P01"],
  [/^value too long/, "22001"],
  [/^invalid input syntax for type (date|time|interval)/, "22007"],
  [/^invalid input (syntax|value)|^malformed/, "22P02"],
  [/^date\/time field value out of range/, "22008"],
  [/out of range|^numeric field overflow/, "22003"],
  [/^division by zero/, "22012"],
  [/^syntax error/, "42601"],
  [/^column .* does not exist/, "42703"],
  [/^(relation|table) .* does not exist/, "42P01"],
  [/^(function .*|operator) does not exist/, "42883"],
  [/^column .* already exists/, "42701"],
  [/^relation .* already exists/, "42P07"],
  [/^schema .* already exists/, "42P06"],
  [/^could not obtain lock/, "55P03"],
  [/^current transaction is aborted/, "25P02"],
  [/in a read-only transaction/, "25006"],
];

/** Returns the members of pg's `DatabaseError`. The code is missing if it is not certain. */
export function fieldsOf(error: Error): object {
  const { message } = error;
  const kind = error instanceof StoreError ? (error.constraint ?? error.code) : "";
  const ofMessage = STATE_OF_MESSAGE.find(([pattern]) => pattern.test(message))?.[1];
  const isRaised = kind === "other" && (error as StoreError).code === "constraint";
  const code = isRaised && ofMessage !== "23P01" ? "P0001" : (ofMessage ?? STATE_OF_KIND[kind]);
  const named = (word: string) =>
    code?.startsWith("23") ? new RegExp(`.*(?:${word}) "([^"]*)"`).exec(message)?.[1] : undefined;
  return {
    severity: "ERROR",
    code,
    constraint: named("constraint"),
    column: named("column"),
    table: named("relation|table"),
  };
}
