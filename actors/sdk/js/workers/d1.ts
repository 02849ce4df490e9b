// A D1 database, on a named SQL link to SQLite.
import { Transaction, begin } from "weft:sql/database@0.1.0";
import type { Value as Tagged } from "weft:sql/types@0.1.0";
import { viewOf } from "../runtime/web/idl.ts";
import { StoreError } from "../src/errors.ts";
import { call, release } from "../src/host.ts";
import { type Link, link } from "../src/links.ts";
import * as rows from "../src/sql/rows.ts";
import { INTERFACES } from "../src/sql/failures.ts";
import { start } from "../src/sql/started.ts";
import type { Row, Table } from "../src/sql/values.ts";
import { converted } from "./d1/dialect.ts";

interface Step {
  text: string;
  params: Tagged[];
  returnsRows: true;
}

interface Result {
  success: true;
  meta: object;
  results: Record<string, unknown>[];
}

const COUNTERS: Step = {
  text: "SELECT total_changes() AS changes, last_insert_rowid() AS id",
  params: [],
  returnsRows: true,
};
/** The most statements that the host takes in one call. */
const BATCH_LEN_MAX = 1000;

/** D1 binds every number as a float, which matters to divisions and to columns of text. */
function tagged(value: unknown): Tagged {
  if (value === null || (typeof value === "number" && !Number.isFinite(value))) return { tag: "null" };
  if (typeof value === "number" || typeof value === "boolean") return { tag: "real", val: Number(value) };
  if (typeof value === "string") return { tag: "text", val: value };
  const bytes =
    Array.isArray(value) && value.every((byte) => typeof byte === "number" && byte >= 0 && byte < 256)
      ? value
      : viewOf(value);
  if (bytes) return { tag: "blob", val: new Uint8Array(bytes) };
  throw new Error(`D1_TYPE_ERROR: Type '${typeof value}' not supported for value '${String(value)}'`);
}

/** D1 returns bytes as an array of numbers, and every integer as a number. */
function plain<T extends object>(row: T): T {
  for (const column in row) {
    const value = row[column];
    if (typeof value === "bigint") row[column] = Number(value) as never;
    else if (typeof value === "object" && value) row[column] = Array.from(value as unknown as Uint8Array) as never;
  }
  return row;
}

function fail(error: unknown): never {
  if (!(error instanceof StoreError)) throw error;
  const code = { constraint: ": SQLITE_CONSTRAINT", syntax: ": SQLITE_ERROR" }[error.code] ?? "";
  const message = error.message.replace(/^the statement at index \d+ of the batch failed: /, "") + code;
  throw new Error(`D1_ERROR: ${message}`, { cause: new Error(message) });
}

function inTransaction(steps: Step[], asObjects: boolean): (Row[] | Table)[] {
  const transaction = begin();
  let outcomes;
  try {
    outcomes = steps.map(({ text, params }) => rows.query([text, params, asObjects], transaction));
  } catch (error) {
    release(transaction);
    throw error;
  }
  Transaction.commit(transaction);
  return outcomes;
}

/** Runs `steps` as one transaction. */
async function runSteps(target: Link, steps: Step[], asObjects: boolean): Promise<unknown[]> {
  if (steps.length === 1) return [await start([steps[0].text, steps[0].params, asObjects], target)];
  const isBatch = asObjects && steps.length <= BATCH_LEN_MAX;
  return call(() => (isBatch ? rows.batch(steps) : inTransaction(steps, asObjects)), target, INTERFACES);
}

/** If a text has several statements, its last statement gets the parameters. */
function stepsOf({ statement, params }: D1PreparedStatement): {
  steps: Step[];
  writes: boolean;
  definesSchema: boolean;
} {
  const all = converted(statement);
  if (all.length === 0) throw new Error("D1_ERROR: No SQL statements detected.");
  const steps = all.map(({ text }, at): Step => ({
    text,
    params: at === all.length - 1 ? params : [],
    returnsRows: true,
  }));
  const writes = all.some(({ verb }) => !["SELECT", "VALUES", "PRAGMA", "EXPLAIN"].includes(verb));
  return { steps, writes, definesSchema: all.some(({ verb }) => ["CREATE", "ALTER", "DROP"].includes(verb)) };
}

async function runAll(target: Link, statements: D1PreparedStatement[]): Promise<Result[]> {
  const [started, plans] = [Date.now(), statements.map(stepsOf)];
  if (plans.length === 0) throw new Error("D1_ERROR: No SQL statements detected.");
  const all = plans.flatMap(({ steps, writes }) => (writes ? [...steps, COUNTERS] : steps));
  const outcomes = (await runSteps(target, all, true).catch(fail)) as Row[][];
  let [next, counters]: [number, Row] = [0, { changes: 0, id: 0 }];
  return plans.map(({ steps, writes, definesSchema }) => {
    const [results, before] = [outcomes[(next += steps.length) - 1].map(plain), counters];
    if (writes) [counters] = outcomes[next++];
    const changes = Number(counters.changes) - Number(before.changes);
    const counts = {
      changes,
      last_row_id: Number(counters.id),
      changed_db: changes > 0 || definesSchema,
      rows_read: results.length,
      rows_written: changes,
    };
    return {
      success: true,
      meta: { served_by: "weft", served_by_primary: true, duration: Date.now() - started, ...counts },
      results,
    };
  });
}

class D1PreparedStatement {
  readonly #link: Link;

  constructor(
    target: Link,
    readonly statement: string,
    readonly params: Tagged[] = [],
  ) {
    this.#link = target;
  }

  bind(...values: unknown[]): D1PreparedStatement {
    return new D1PreparedStatement(this.#link, this.statement, values.map(tagged));
  }

  async all(): Promise<Result> {
    return (await runAll(this.#link, [this]))[0];
  }

  run(): Promise<Result> {
    return this.all();
  }

  async first(column?: string): Promise<unknown> {
    const [row = null] = (await this.all()).results;
    if (row === null || column === undefined) return row;
    if (!Object.hasOwn(row, column)) throw new Error(`D1_COLUMN_NOTFOUND: Column not found (${column})`);
    return row[column];
  }

  async raw(options?: { columnNames?: boolean }): Promise<unknown[][]> {
    const table = (await runSteps(this.#link, stepsOf(this).steps, false).catch(fail)).at(-1) as Table;
    return [...(options?.columnNames ? [table.columns] : []), ...table.rows.map(plain)];
  }
}

class D1Database {
  readonly #link: Link;

  constructor(name: string) {
    this.#link = link(name);
  }

  prepare(statement: string): D1PreparedStatement {
    return new D1PreparedStatement(this.#link, statement);
  }

  batch(statements: D1PreparedStatement[]): Promise<Result[]> {
    return runAll(this.#link, statements);
  }

  /** As in D1, each line is a statement. */
  async exec(script: string): Promise<{ count: number; duration: number }> {
    const [started, lines] = [Date.now(), script.split("\n").filter((line) => converted(line).length > 0)];
    await this.batch(lines.map((line) => this.prepare(line)));
    return { count: lines.length, duration: Date.now() - started };
  }

  /** SQLite has no replicas, so every read sees every earlier write, and a session needs no bookmark. */
  withSession(): object {
    return { prepare: this.prepare.bind(this), batch: this.batch.bind(this), getBookmark: () => "first-primary" };
  }
}

export const bind = (name: string): object => new D1Database(name);
