import * as database from "weft:sql/database@0.1.0";
import { StoreError } from "./errors.ts";
import { checkOptions, warm } from "./host.ts";
import type { Link } from "./links.ts";
import { callSql } from "./sql/failures.ts";
import * as rows from "./sql/rows.ts";
import { start } from "./sql/started.ts";
import { type Parameter, type Query, type Row, type Table, tagged } from "./sql/values.ts";

export type { Parameter, Row, Table, Value } from "./sql/values.ts";

/** A statement of a batch. The outcome of a `query` is its rows, and that of an `execute` is the number of changed rows. */
export type Statement = ({ query: string } | { execute: string }) & { params?: readonly Parameter[] };
type Outcome<Of> = Of extends { query: string } ? Row[] : number;

const LEVELS = ["serializable", "repeatable-read", "read-committed"] as const;

export interface TransactionOptions {
  /** The default is the provider's `isolation`. SQLite is always serializable. */
  isolation?: (typeof LEVELS)[number];
  /** Only Postgres supports this option. */
  readOnly?: boolean;
}

/** Returns the statement that applies `options`, unless they are empty. */
function modesOf(options: TransactionOptions): string | undefined {
  checkOptions(options, ["isolation", "readOnly"]);
  const { isolation, readOnly } = options;
  if (isolation && !LEVELS.includes(isolation))
    throw new TypeError(`the isolation must be one of ${LEVELS.join(", ")}`);

  const modes = [isolation && `ISOLATION LEVEL ${isolation.replace("-", " ")}`, readOnly && "READ ONLY"];
  return isolation || readOnly ? `SET TRANSACTION ${modes.filter(Boolean).join(", ")}` : undefined;
}

/** Calls `keep` when `work` returns, and `undo` if either throws. `work` may be async. */
function allOrNothing<T>(work: () => T, keep: () => void, undo: () => void): T {
  const kept = <R>(result: R): R => (keep(), result);
  const undone = (error: unknown): never => {
    try {
      undo();
    } catch {
      // The database has ended the transaction already, and `error` says why.
    }
    throw error;
  };

  try {
    const result = work();
    const isAsync = typeof (result as PromiseLike<unknown> | undefined)?.then === "function";
    return isAsync ? (Promise.resolve(result).then(kept).catch(undone) as T) : kept(result);
  } catch (error) {
    return undone(error);
  }
}

/** Other statements never wait for company. The host decides which of these only read. */
const MAY_BE_READ = /^[\s(]*(select|with)\b/i;

/** Runs statements, whose parameters are written `$1`, `$2` and so on. */
export abstract class Statements {
  protected abstract run<T>(action: (within?: database.Transaction) => T): T;

  protected start(query: Query): Row[] | Table | Promise<Row[] | Table> {
    return this.run((within) => rows.query(query, within));
  }

  /** Returns the names of the columns, and each row as an array. */
  table(statement: string, params: readonly Parameter[] = []): Table {
    return this.run((within) => rows.query([statement, params.map(tagged), false], within)) as Table;
  }

  /** Returns each row as an object. Give columns with the same name an alias, or use `table`. */
  query<T = Row>(statement: string, params: readonly Parameter[] = []): T[] {
    return this.run((within) => rows.query([statement, params.map(tagged), true], within)) as T[];
  }

  /** Like `table`. Reads outside transactions overlap if they are started together, as in `Promise.all`. */
  async tableAsync(statement: string, params: readonly Parameter[] = []): Promise<Table> {
    return (await this.start([statement, params.map(tagged), false])) as Table;
  }

  /** Like `query`. Reads outside transactions overlap if they are started together, as in `Promise.all`. */
  async queryAsync<T = Row>(statement: string, params: readonly Parameter[] = []): Promise<T[]> {
    return (await this.start([statement, params.map(tagged), true])) as T[];
  }

  /** Returns the number of rows that the statement has changed. */
  execute(statement: string, params: readonly Parameter[] = []): number {
    return Number(this.run((within) => (within ?? database).execute(statement, params.map(tagged))));
  }
}

/** A transaction that is not committed by the end of the invocation is rolled back. */
export class Transaction extends Statements {
  #handle: database.Transaction | undefined;
  /** The transaction that owns the handle. The `work` of a savepoint gets another object. */
  #outermost: Transaction = this;
  #depth = 0;
  #hasOpenSavepoint = false;

  constructor(handle?: database.Transaction) {
    super();
    this.#handle = handle;
  }

  protected run<T>(action: (target: database.Transaction) => T): T {
    const handle = this.#outermost.#handle;
    if (!handle) throw new StoreError("the transaction has ended");
    return callSql(() => action(handle));
  }

  /** Runs `work` after a savepoint. If `work` throws, only its own changes are undone, and this transaction can go on. */
  transaction<T>(work: (transaction: Transaction) => T): T {
    // Undoing one savepoint would also undo the work of a concurrent one.
    if (this.#hasOpenSavepoint)
      throw new TypeError("savepoints cannot overlap: await each one, and nest them through the inner transaction");

    const inner = new Transaction();
    [inner.#outermost, inner.#depth] = [this.#outermost, this.#depth + 1];
    const name = `weft_${inner.#depth}`;
    this.execute(`SAVEPOINT ${name}`);
    this.#hasOpenSavepoint = true;

    const release = () => ((this.#hasOpenSavepoint = false), this.execute(`RELEASE SAVEPOINT ${name}`));
    const undo = () => {
      try {
        this.execute(`ROLLBACK TO SAVEPOINT ${name}`);
        release();
      } catch {
        // A later commit must not keep the changes of `work`.
        this.rollback();
      }
    };
    return allOrNothing(() => work(inner), release, undo);
  }

  commit(): void {
    this.#end((handle) => database.Transaction.commit(handle));
  }

  /** Does nothing if the transaction has ended. */
  rollback(): void {
    if (this.#outermost.#handle) this.#end((handle) => database.Transaction.rollback(handle));
  }

  #end(how: (handle: database.Transaction) => void): void {
    this.run((handle) => ((this.#outermost.#handle = undefined), how(handle)));
  }
}

export class Database extends Statements {
  readonly link: Link | undefined;

  constructor(link?: Link) {
    super();
    this.link = link;
  }

  protected run<T>(action: () => T): T {
    return callSql(action, this.link);
  }

  protected override start(query: Query): Row[] | Table | Promise<Row[] | Table> {
    if (typeof query[0] !== "string" || !MAY_BE_READ.test(query[0])) return super.start(query);
    // The caller may reuse its buffers before the query is sent.
    for (const param of query[1]) if (param.tag === "blob") param.val = param.val.slice();
    return start(query, this.link);
  }

  /** Sends statements together, and runs them as one transaction. An error has the index of its `statement`. */
  batch<const All extends readonly Statement[]>(statements: All): { -readonly [At in keyof All]: Outcome<All[At]> } {
    const converted = statements.map((statement, at) => {
      const { query, execute, params = [] } = statement as Statement & { query?: string; execute?: string };
      const text = query ?? execute;
      if (typeof text !== "string" || (query !== undefined && execute !== undefined)) {
        throw new TypeError(`expected { query, params } or { execute, params } at index ${at} of the batch`);
      }
      return { text, params: params.map(tagged), returnsRows: execute === undefined };
    });
    return this.run(() => rows.batch(converted)) as never;
  }

  begin(options?: TransactionOptions): Transaction {
    const modes = options && modesOf(options);
    const transaction = new Transaction(this.run(() => database.begin()));

    if (modes)
      allOrNothing(
        () => transaction.execute(modes),
        () => {},
        () => transaction.rollback(),
      );
    return transaction;
  }

  /** Commits when `work` returns, and rolls back if it throws. `work` may be async. */
  transaction<T>(work: (transaction: Transaction) => T, options?: TransactionOptions): T {
    const transaction = this.begin(options);
    return allOrNothing(
      () => work(transaction),
      () => transaction.commit(),
      () => transaction.rollback(),
    );
  }
}

/** Names a database. This does not reach the database, so top-level code can call it. */
export const open = (link?: Link): Database => new Database(link);

const main = open();
export const query: Database["query"] = (statement, params) => main.query(statement, params);
export const execute: Database["execute"] = (statement, params) => main.execute(statement, params);
export const queryAsync: Database["queryAsync"] = (statement, params) => main.queryAsync(statement, params);
export const batch: Database["batch"] = (statements) => main.batch(statements);
export const transaction: Database["transaction"] = (work, options) => main.transaction(work, options);

warm(() => {
  query("statement", ["text", 1, null]);
  execute("statement", ["text", 1, null]);
  rows.overlap([["statement", [], true]]);
  MAY_BE_READ.test("select");
});
