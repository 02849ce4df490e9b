import * as database from "weft:sql/database@0.1.0";
import type { Value as Tagged } from "weft:sql/types@0.1.0";
import { StoreError } from "./errors.ts";
import { call, toBytes, warm } from "./host.ts";
import type { Link } from "./links.ts";

const INTERFACES = ["weft:sql/database"];

/** An integer is a `bigint` only if a `number` cannot hold it exactly. */
export type Value = null | boolean | number | bigint | string | Uint8Array;
/** A `Date` is sent as a string in the format of ISO 8601. */
export type Parameter = Value | Date | ArrayBuffer;
export type Row = Record<string, Value>;

function tagged(value: Parameter, at: number): Tagged {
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
  const remedy = value === undefined ? "pass null" : "convert it, for example with JSON.stringify";
  throw new TypeError(`parameter ${at + 1} has the type ${typeof value}, which SQL does not have: ${remedy}`);
}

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

type Target = Pick<typeof database, "query" | "execute">;

/** Runs statements, whose parameters are written `$1`, `$2` and so on. */
export abstract class Statements {
  protected abstract run<T>(action: (target: Target) => T): T;

  /** Returns the names of the columns, and each row as an array. */
  table(statement: string, params: readonly Parameter[] = []): { columns: string[]; rows: Value[][] } {
    const { columns, rows } = this.run((target) => target.query(statement, params.map(tagged)));
    return { columns: Array.from(columns), rows: copied(rows, (row) => copied(row, plain)) };
  }

  /** Returns each row as an object. Give columns with the same name an alias, or use `table`. */
  query<T = Row>(statement: string, params: readonly Parameter[] = []): T[] {
    const { columns, rows } = this.table(statement, params);
    return rows.map((row) => Object.fromEntries(columns.map((column, at) => [column, row[at]])) as T);
  }

  /** Returns the number of rows that the statement has changed. */
  execute(statement: string, params: readonly Parameter[] = []): number {
    return Number(this.run((target) => target.execute(statement, params.map(tagged))));
  }
}

/** A transaction that is not committed by the end of the invocation is rolled back. */
export class Transaction extends Statements {
  #handle: database.Transaction | undefined;

  constructor(handle: database.Transaction) {
    super();
    this.#handle = handle;
  }

  protected run<T>(action: (target: database.Transaction) => T): T {
    const handle = this.#handle;
    if (!handle) throw new StoreError("the transaction has ended");
    return call(() => action(handle));
  }

  commit(): void {
    this.run((handle) => ((this.#handle = undefined), database.Transaction.commit(handle)));
  }

  /** Does nothing if the transaction has ended. */
  rollback(): void {
    if (this.#handle) this.run((handle) => ((this.#handle = undefined), database.Transaction.rollback(handle)));
  }
}

export class Database extends Statements {
  readonly link: Link | undefined;

  constructor(link?: Link) {
    super();
    this.link = link;
  }

  protected run<T>(action: (target: Target) => T): T {
    return call(() => action(database), this.link, INTERFACES);
  }

  begin(): Transaction {
    return new Transaction(this.run(() => database.begin()));
  }

  /** Commits when `work` returns, and rolls back if it throws. `work` may be async. */
  transaction<T>(work: (transaction: Transaction) => T): T {
    const transaction = this.begin();
    const commit = <R>(result: R): R => (transaction.commit(), result);
    const rollBack = (error: unknown): never => {
      try {
        transaction.rollback();
      } catch {
        // The database has ended the transaction already, and `error` says why.
      }
      throw error;
    };
    try {
      const result = work(transaction);
      const isAsync = typeof (result as PromiseLike<unknown> | undefined)?.then === "function";
      return isAsync ? (Promise.resolve(result).then(commit, rollBack) as T) : commit(result);
    } catch (error) {
      return rollBack(error);
    }
  }
}

/** Names a database. This does not reach the database, so top-level code can call it. */
export const open = (link?: Link): Database => new Database(link);

const main = open();
export const query: Database["query"] = (statement, params) => main.query(statement, params);
export const execute: Database["execute"] = (statement, params) => main.execute(statement, params);
export const transaction: Database["transaction"] = (work) => main.transaction(work);

warm(() => {
  query("statement", ["text", 1, null]);
  execute("statement", ["text", 1, null]);
});
