// Runs the statements of one pg client on a SQL link. The host denies `BEGIN` and `COMMIT` as statements, so they become calls.
import { whenQuiet } from "../runtime/wasi/loop.ts";
import type { Database, Parameter, Table, Transaction } from "../src/sql.ts";
import type { Statement } from "../src/sql/statements.ts";
import { refuseHiding, refuseSessionState } from "./session-state.ts";
import { type Change, changeOf } from "./settings.ts";

export interface Result {
  /** The server's name for what was done, such as `UPDATE 1`. */
  tag: string;
  table?: Required<Table>;
}

/** The parameters with which the client would log in. */
export type Settings = Record<string, string | undefined>;

/** A link, and the user and the database to which it must lead. */
export interface Target {
  database: Database;
  login: Settings;
}

const QUERIES = ["SELECT", "VALUES", "TABLE"];
const WRITES = ["INSERT", "UPDATE", "DELETE", "MERGE"];
const BEGINS = /^(BEGIN|START TRANSACTION)\b/;
const ENDS = /^(COMMIT|END|ROLLBACK|ABORT)( WORK| TRANSACTION)?$/;
/** The host accepts these statements only in a transaction. */
const OF_TRANSACTION = /^SET\s+(LOCAL|TRANSACTION|CONSTRAINTS)\b/i;
const TIMEOUTS = ["statement_timeout", "lock_timeout"];
/** A transaction that waits for a timer of up to this length is expected to go on. */
const PAUSE_MS_MAX = 250;

const coded = (code: string, message: string): Error => Object.assign(new Error(message), { code });

/** The end of each open transaction of this invocation. */
const open = new Map<Session, PromiseWithResolvers<true>>();

export class Session {
  #transaction: Transaction | undefined;
  #hasFailed = false;
  /** The statements that apply the client's settings to a transaction, by the names of the settings. */
  #locals = new Map<string, string>();
  /** The same, as they were before the open transaction. */
  #committedLocals = this.#locals;
  /** The same, as they were at each savepoint. */
  readonly #savedLocals = new Map<string, Map<string, string>>();
  /** Whether the client has not asked for the transaction. */
  #isImplicit = false;
  #isChecked = false;
  #target: Target | undefined;

  /** The first statement calls `findTarget`, because a start-up does not know the actor's links. */
  constructor(
    readonly findTarget: () => Target,
    settings: Settings,
  ) {
    for (const name of TIMEOUTS)
      if (settings[name]) this.#locals.set(name, `SET LOCAL ${name} = ${Number(settings[name])}`);
  }

  get database(): Database {
    return (this.#target ??= this.findTarget()).database;
  }

  /** The letter with which a server reports the state of the transaction. */
  get status(): string {
    return !this.#transaction ? "I" : this.#hasFailed ? "E" : "T";
  }

  /** The link decides where statements go, so a client that names another database must not use it. */
  #checkLogin(): void {
    const { user, database } = (this.#target ??= this.findTarget()).login;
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
    for (const local of this.#locals.values()) this.#transaction.execute(local);
  }

  /** Whether the server gives statements another time zone than UTC. SQLite has no other. */
  #hasOtherZone(): boolean {
    try {
      return !/^(etc\/)?(utc|gmt)$/i.test(String(this.database.table("SHOW TimeZone").rows[0][0]));
    } catch (error) {
      if (/syntax/i.test(String(error))) return false;
      throw error;
    }
  }

  #change({ name, local, isUtc }: Change): void {
    const mayDiffer = this.#locals.has(name) || (name === "timezone" && !!this.#transaction);
    if (isUtc && (mayDiffer || this.#hasOtherZone())) local = "SET LOCAL TIME ZONE 'UTC'";
    // The server checks the value now. A default for transactions does not affect the open transaction.
    const now = local ?? (mayDiffer && `SET LOCAL ${name} TO DEFAULT`);
    if (now && !name.startsWith("default_")) {
      if (!this.#transaction) this.#begin(true);
      this.#transaction?.execute(now);
    }

    this.#locals = new Map(this.#locals);
    this.#locals.delete(name);
    if (local) this.#locals.set(name, local);
    if (!this.#transaction) this.#committedLocals = this.#locals;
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
    const changes = statements.map(changeOf);
    const needsTransaction = statements.length > 1 || this.#locals.size > 0;
    const results = [];
    try {
      for (const [at, statement] of statements.entries()) {
        const change = this.#hasFailed ? undefined : changes[at];
        if (change) {
          this.#change(change);
          results.push({ tag: statement.verb });
          continue;
        }

        this.#checkLogin();
        if ((needsTransaction || OF_TRANSACTION.test(statement.text)) && !this.#transaction) this.#begin(true);
        const isTemporary = refuseSessionState(statement, !!this.#transaction);
        results.push(this.#control(statement) ?? (await this.#run(statement, params)));
        if (isTemporary && this.#transaction) refuseHiding(this.#transaction);
      }
      if (this.#isImplicit) this.end(true);
      return results;
    } catch (error) {
      if (this.#isImplicit) this.end(false);
      this.#hasFailed = !!this.#transaction;
      throw error;
    }
  }

  /** Ends the transaction, if there is one, and returns the tag of what was done. */
  end(wantsCommit: boolean): string {
    const [transaction, commits] = [this.#transaction, wantsCommit && !this.#hasFailed];
    this.#transaction = undefined;
    this.#hasFailed = this.#isImplicit = false;
    open.get(this)?.resolve(true);
    open.delete(this);
    const locals = this.#locals;
    this.#locals = this.#committedLocals;
    if (commits) {
      transaction?.commit();
      this.#locals = this.#committedLocals = locals;
      return "COMMIT";
    }

    try {
      transaction?.rollback();
    } catch {
      // The database has ended the transaction already.
    }
    return "ROLLBACK";
  }

  /** Runs a statement that controls the transaction. Returns `undefined` for any other statement. */
  #control({ text, tokens, verb }: Statement): Result | undefined {
    const words = tokens
      .slice(0, 12)
      .map((token) => token.text)
      .join(" ");
    if (ENDS.test(words)) return { tag: this.end(verb === "COMMIT" || verb === "END") };
    const undoesPart = /^ROLLBACK( WORK| TRANSACTION)? TO /.test(words);
    if (this.#hasFailed && !undoesPart)
      throw coded("25P02", "current transaction is aborted, commands ignored until end of transaction block");

    if (undoesPart || verb === "SAVEPOINT" || verb === "RELEASE") {
      if (!this.#transaction || this.#isImplicit)
        throw coded("25P01", `${verb} can only be used in transaction blocks`);
      this.#transaction.execute(text);
      this.#hasFailed = false;

      const name = tokens[tokens.length - 1].text.replaceAll('"', "").toUpperCase();
      if (verb === "SAVEPOINT") this.#savedLocals.set(name, this.#locals);
      if (undoesPart) this.#locals = this.#savedLocals.get(name) ?? this.#locals;
      return { tag: verb };
    }

    if (BEGINS.test(words)) this.#begin(false);
    else if (!/^SET TRANSACTION (?!SNAPSHOT)/.test(words)) return undefined;
    const modes = words.replace(/^(BEGIN( WORK| TRANSACTION)?|(START|SET) TRANSACTION) ?/, "");
    if (modes) this.#transaction?.execute(`SET TRANSACTION ${modes}`);
    return { tag: verb };
  }

  async #run({ text, tokens, verb }: Statement, params: Parameter[]): Promise<Result> {
    const [target, isWrite] = [this.#transaction ?? this.database, WRITES.includes(verb)];
    const has = (word: string) =>
      tokens.some(({ text }, at) => text === word && !["AS", "."].includes(tokens[at - 1]?.text));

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
