// Runs the statements of one pg client on a SQL link. The host denies `BEGIN` and `COMMIT` as statements, so they become calls.
import { whenQuiet } from "../runtime/wasi/loop.ts";
import type { Database, Parameter, Table, Transaction } from "../src/sql.ts";
import type { Statement } from "../src/sql/statements.ts";

export interface Result {
  /** The server's name for what was done, such as `UPDATE 1`. */
  tag: string;
  table?: Required<Table>;
}

/** The parameters with which the client would log in. */
export type Settings = Record<string, string | undefined>;

const QUERIES = ["SELECT", "VALUES", "TABLE"];
const WRITES = ["INSERT", "UPDATE", "DELETE", "MERGE"];
const BEGINS = /^(BEGIN|START TRANSACTION)\b/;
const ENDS = /^(COMMIT|END|ROLLBACK|ABORT)( WORK| TRANSACTION)?$/;
const TIMEOUTS = ["statement_timeout", "lock_timeout"];
/** A transaction that waits for a timer of up to this length is expected to go on. */
const PAUSE_MS_MAX = 250;

/** The end of each open transaction of this invocation. */
const open = new Map<Session, PromiseWithResolvers<true>>();

/** The host resets a connection after each transaction, so later statements would silently miss such a lock or table. */
function refuseSessionState(text: string, tokens: Statement["tokens"], isInTransaction: boolean): void {
  if (/\bpg_(try_)?advisory_lock(_shared)?\s*\(/i.test(text))
    throw new Error("this lock would not last: take it with pg_advisory_xact_lock in a transaction");
  if (!/\b(pg_)?temp/i.test(text)) return;
  const words = tokens.map((token) => token.text).join(" ");
  const isTemporary =
    /^CREATE (OR REPLACE |GLOBAL |LOCAL )*TEMP(ORARY)? |^CREATE .*\bPG_TEMP \./.test(words) ||
    /(?<!(INSERT|MERGE)) INTO (GLOBAL |LOCAL )?TEMP(ORARY)? (?!FROM )/.test(words);
  if (isTemporary && !(isInTransaction && words.includes(" ON COMMIT DROP")))
    throw new Error("a temporary object would not last: create a table with ON COMMIT DROP in a transaction");
}

export class Session {
  #transaction: Transaction | undefined;
  #hasFailed = false;
  #isReadOnly = false;
  /** Whether the client has not asked for the transaction. */
  #isImplicit = false;
  #isChecked = false;

  constructor(
    readonly database: Database,
    readonly settings: Settings,
  ) {}

  /** The letter with which a server reports the state of the transaction. */
  get status(): string {
    return !this.#transaction ? "I" : this.#hasFailed ? "E" : "T";
  }

  /** The link decides where statements go, so a client that names another database must not use it. */
  #checkLogin(): void {
    const { user, database } = this.settings;
    if (this.#isChecked || !(user || database)) return;
    const [[realUser, realDatabase]] = this.database.table("SELECT session_user, current_catalog").rows;
    // The poolers of Supabase and Azure append the id of a project or a server to the user.
    const isUser = !user || user === realUser || user.replace(/(\.[a-z]{20}|@.*)$/, "") === realUser;
    this.#isChecked = isUser && (!database || database === realDatabase);
    if (!this.#isChecked)
      throw new Error(
        `pg asks for the database ${database} as ${user}, but the link leads to ${realDatabase} as ${realUser}: remove the client's address to use that link, or use the host NAME.internal for a link weft:sql#NAME`,
      );
  }

  #begin(isImplicit: boolean): void {
    this.#isImplicit = isImplicit;
    if (this.#transaction) return;
    this.#transaction = this.database.begin();
    open.set(this, Promise.withResolvers());
    for (const name of TIMEOUTS)
      if (this.settings[name]) this.#transaction.execute(`SET LOCAL ${name} = ${Number(this.settings[name])}`);
  }

  /** Runs the statements of one query. As on the server, they form one transaction unless they say otherwise. */
  async runAll(statements: Statement[], params: Parameter[]): Promise<Result[]> {
    // A statement that waits for a lock stops the whole actor, also the transaction that holds the lock. Other transactions
    // therefore finish first, unless they wait for this statement.
    const mayLock = statements.some(
      ({ verb, tokens }) => verb !== "SELECT" || tokens.some(({ text }) => text === "FOR"),
    );
    while (mayLock && !this.#transaction && open.size > 0) {
      if (!(await Promise.race([whenQuiet(PAUSE_MS_MAX), ...Array.from(open.values(), ({ promise }) => promise)])))
        break;
    }
    const needsTransaction = statements.length > 1 || TIMEOUTS.some((name) => this.settings[name]);
    const results = [];
    try {
      this.#checkLogin();
      for (const statement of statements) {
        if (needsTransaction && !this.#transaction) this.#begin(true);
        results.push(this.#control(statement) ?? (await this.#run(statement, params)));
      }
      if (this.#isImplicit) this.end(true);
      return results;
    } catch (error) {
      if (this.#isImplicit) this.end(false);
      this.#hasFailed = !!this.#transaction;
      const isLock =
        Object(error).code === "busy" && statements[results.length]?.tokens.some(({ text }) => text === "NOWAIT");
      throw isLock ? new Error("could not obtain lock") : error;
    }
  }

  /** Ends the transaction, if there is one, and returns the tag of what was done. */
  end(wantsCommit: boolean): string {
    const [transaction, commits] = [this.#transaction, wantsCommit && !this.#hasFailed];
    this.#transaction = undefined;
    this.#hasFailed = this.#isImplicit = this.#isReadOnly = false;
    open.get(this)?.resolve(true);
    open.delete(this);
    if (commits) return (transaction?.commit(), "COMMIT");
    try {
      transaction?.rollback();
    } catch {
      // The database has ended the transaction already.
    }
    return "ROLLBACK";
  }

  /** Runs a statement that controls the transaction. Returns `undefined` for any other statement. */
  #control({ tokens, verb }: Statement): Result | undefined {
    const words = tokens
      .slice(0, 12)
      .map((token) => token.text)
      .join(" ");
    if (ENDS.test(words)) return { tag: this.end(verb === "COMMIT" || verb === "END") };
    if (this.#hasFailed)
      throw new Error("current transaction is aborted, commands ignored until end of transaction block");
    if (BEGINS.test(words)) this.#begin(false);
    else if (!/^SET TRANSACTION (?!SNAPSHOT)/.test(words)) return undefined;
    const [, level] = /ISOLATION LEVEL (SERIALIZABLE|\w+ \w+)/.exec(words) ?? [];
    if (level) this.#transaction?.execute(`SET LOCAL transaction_isolation = '${level.toLowerCase()}'`);
    this.#isReadOnly ||= !!this.#transaction && words.includes("READ ONLY");
    if (this.#isReadOnly) this.#transaction?.execute("SET LOCAL transaction_read_only = on");
    if (/(?<!NOT )DEFERRABLE/.test(words)) this.#transaction?.execute("SET LOCAL transaction_deferrable = on");
    return { tag: verb };
  }

  async #run({ text, tokens, verb }: Statement, params: Parameter[]): Promise<Result> {
    const [target, isWrite] = [this.#transaction ?? this.database, WRITES.includes(verb)];
    const has = (word: string) =>
      tokens.some(({ text }, at) => text === word && !["AS", "."].includes(tokens[at - 1]?.text));
    // The host would take the server's own error for a sign of a failover.
    if (isWrite && this.#isReadOnly) throw new Error(`cannot execute ${verb} in a read-only transaction`);
    refuseSessionState(text, tokens, !!this.#transaction && !this.#isImplicit);
    const isQuery = QUERIES.includes(verb) && !has("INTO");
    const tagOf = (count: number) => (isQuery ? `SELECT ${count}` : isWrite ? `${verb} ${count}` : verb);
    const hasRows = isWrite ? has("RETURNING") : isQuery || ["CALL", "EXPLAIN", "SHOW"].includes(verb);
    if (!hasRows) return { tag: tagOf(target.execute(text, params)) };
    const { columns, rows, types = [] } = await target.tableAsync(text, params);
    if (types.length !== columns.length)
      throw new Error(
        "the statement has run, but its columns have no types: pg needs the backend `postgres`, and a build without --portable",
      );
    return { tag: tagOf(rows.length), table: { columns, rows, types } };
  }
}
