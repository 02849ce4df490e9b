// Replaces the class `Connection` of the package pg, so that its clients and pools use the actor's SQL link.
//
// The class has a method for each message of Postgres's protocol, and emits the messages with which a server would answer.
import { EventEmitter } from "node:events";
import { warnOfIgnored } from "../node/options.ts";
import { hooks } from "../runtime/hooks.ts";
import { tooEarly } from "../runtime/stack.ts";
import { nextForegroundTimer } from "../runtime/wasi/loop.ts";
import * as config from "../src/config.ts";
import { link } from "../src/links.ts";
import { type Parameter, open } from "../src/sql.ts";
import { type Statement, statementsOf } from "../src/sql/statements.ts";
import { type Result, Session, type Settings, type Target } from "./session.ts";
import { fieldsOf, oidOf, textOf } from "./values.ts";

type ErrorClass = new (message: string, length: number, name: string) => Error;

interface Portal {
  text: string;
  params: Parameter[];
  results?: Result[];
}

interface Binding {
  portal?: string;
  statement?: string;
  values?: Parameter[];
  binary?: boolean;
  valueMapper?(value: Parameter, index: number): Parameter;
}

const BY_PROVIDER = "the provider opens the connections: remove the option, and use the provider's `url`";
const IGNORED_SETTINGS = "application_name idle_in_transaction_session_timeout replication";

/** The server that the code means by the default link. */
let defaultHost: string | undefined;

function defaultLink(host: string, settings: Settings): Target {
  if ((defaultHost ??= host) !== host)
    throw new Error(
      "two clients of pg name different servers: add a link weft:sql#NAME, and give one client the host NAME.internal",
    );
  return { database: open(), login: settings };
}

function sessionFor(host: string, settings: Settings): Session {
  if (settings.options) throw new Error("pg cannot set `options`: put them into the `url` of the provider");
  warnOfIgnored("pg", settings, IGNORED_SETTINGS, BY_PROVIDER);

  const [, name] = /^([\w-]+)\.internal:/.exec(host) ?? [];
  if (!name) {
    const target = defaultLink(host, settings);
    return new Session(() => target, settings);
  }

  // Real servers have such names too, so the default link serves a client that names its database.
  const isLink = () => !settings.database || config.get(`weft.link.weft:sql#${name}`);
  return new Session(
    () => (isLink() ? { database: open(link(name)), login: {} } : defaultLink(host, settings)),
    settings,
  );
}

abstract class Connection extends EventEmitter {
  readonly parsedStatements = {};
  readonly submittedNamedStatements = {};
  readonly stream = { destroy: () => this.end() };
  _connecting = false;
  /** A statement runs in a later promise job, whose stack does not name the app's code. */
  readonly #tooEarly = hooks.isBuilding && tooEarly("a database");
  #host = "";
  #session!: Session;
  readonly #statements = new Map<string, string>();
  readonly #portals = new Map<string, Portal>();
  #queue: Promise<unknown> = Promise.resolve();
  /** After an error, a server ignores all messages until the next `sync`. */
  #isSkipping = false;

  constructor(options?: { encoding?: string; ssl?: unknown; stream?: unknown }) {
    super();
    if (options?.ssl)
      throw new Error(
        "pg cannot choose TLS: remove `ssl` and `sslmode` here, and add `sslmode` to the provider's `url`",
      );
    if (options?.stream) throw new Error(`pg cannot use the option stream, because ${BY_PROVIDER}`);
    if (!/^utf-?8$/i.test(options?.encoding ?? "utf8"))
      throw new Error("pg cannot use the option client_encoding, because the SQL link always uses UTF-8: remove it");
    warnOfIgnored("pg", options, "keepAliveInitialDelayMillis", BY_PROVIDER);
  }

  protected abstract errorOf(error: Error): Error;

  /** Handles a message after all earlier messages. */
  #enqueue(action: () => unknown): void {
    this.#queue = this.#queue.then(action).catch(hooks.reportUncaught);
  }

  #attempt(action: () => unknown): void {
    this.#enqueue(async () => {
      try {
        if (!this.#isSkipping) await action();
      } catch (error) {
        this.#isSkipping = true;
        this.emit("errorMessage", this.errorOf(error as Error));
      }
    });
  }

  async #run(statements: Statement[], params: Parameter[]): Promise<Result[]> {
    if (hooks.isBuilding) throw (hooks.awaitHost?.("from a database"), this.#tooEarly);
    const results = await this.#session.runAll(statements, params);
    // A timer that has become due meanwhile fires first, such as the timer of `query_timeout`.
    if (nextForegroundTimer()) await new Promise((resolve) => setTimeout(resolve));
    return results;
  }

  connect(port: number, host: string): void {
    this._connecting = true;
    this.#host = `${host}:${port}`;
    this.#enqueue(() => this.emit("connect"));
  }

  startup(settings: Settings): void {
    this.#attempt(() => ((this.#session = sessionFor(this.#host, settings)), this.sync()));
  }

  query(text: string): void {
    this.#attempt(async () => {
      for (const result of await this.#run(statementsOf(text, "postgres"), [])) {
        this.#describe(result);
        this.#deliver(result, Infinity);
      }
    });
    this.sync();
  }

  parse({ name = "", text }: { name?: string; text: string }): void {
    this.#attempt(() => (this.#statements.set(name, text), this.emit("parseComplete", {})));
  }

  bind({ portal = "", statement = "", values = [], binary, valueMapper }: Binding): void {
    if (binary) throw new TypeError("pg cannot receive binary results on Weft: remove the option `binary`");
    const params = Array.from(values ?? [], (value, at) => (valueMapper ? valueMapper(value, at) : value) ?? null);
    this.#attempt(() => this.#portals.set(portal, { text: this.#statements.get(statement) ?? "", params }));
  }

  /** The host describes a statement only together with its rows, so a portal runs when it is first described. */
  async #resultOf(name: string): Promise<Result | undefined> {
    const portal = this.#portals.get(name);
    if (!portal) throw new Error(`portal "${name}" does not exist`);
    if (portal.results) return portal.results[0];
    const statements = statementsOf(portal.text, "postgres");
    if (statements.length > 1) throw new Error("cannot insert multiple commands into a prepared statement");
    return (portal.results = await this.#run(statements, portal.params))[0];
  }

  describe({ name = "" }: { name?: string }): void {
    this.#attempt(async () => this.#describe(await this.#resultOf(name)));
  }

  execute({ portal = "", rows }: { portal?: string; rows?: number } = {}): void {
    this.#attempt(async () => this.#deliver(await this.#resultOf(portal), rows || Infinity));
  }

  #describe(result: Result | undefined): void {
    const table = result?.table;
    const fields = table?.columns.map((name, at) => ({ name, dataTypeID: oidOf(table.types[at]), format: "text" }));
    this.emit(fields ? "rowDescription" : "noData", { fields });
  }

  #deliver(result: Result | undefined, count: number): void {
    for (const row of result?.table?.rows.splice(0, count) ?? []) this.emit("dataRow", { fields: row.map(textOf) });
    this.emit(!result ? "emptyQuery" : result.table?.rows.length ? "portalSuspended" : "commandComplete", {
      text: result?.tag,
    });
  }

  close({ type, name = "" }: { type: string; name?: string }): void {
    this.#attempt(
      () => ((type === "P" ? this.#portals : this.#statements).delete(name), this.emit("closeComplete", {})),
    );
  }

  sync(): void {
    this.#enqueue(() => ((this.#isSkipping = false), this.emit("readyForQuery", { status: this.#session.status })));
  }

  end(): void {
    this.#enqueue(() => (this.#session?.end(false), this.emit("end")));
  }

  // Each answer is emitted at once, and no socket keeps the invocation alive.
  flush(): void {}
  ref(): void {}
  unref(): void {}
}

export const connectionClass = (DatabaseError: ErrorClass): unknown =>
  class extends Connection {
    protected errorOf(error: Error): Error {
      return Object.assign(new DatabaseError(error.message, 0, "error"), fieldsOf(error));
    }
  };
