import * as kysely from "kysely";
import type { Link } from "./links.ts";
import { type Database, type Parameter, type Transaction, open } from "./sql.ts";
import { optionsOf } from "./sql/options.ts";

class Connection implements kysely.DatabaseConnection {
  readonly database: Database;
  transaction: Transaction | undefined;

  constructor(database: Database) {
    this.database = database;
  }

  async executeQuery<Row>({ sql, parameters, query }: kysely.CompiledQuery): Promise<kysely.QueryResult<Row>> {
    const [on, params] = [this.transaction ?? this.database, parameters as Parameter[]];
    const isChange = /^(Insert|Update|Delete|Merge)QueryNode$/.test(query.kind);
    if (isChange && !("returning" in query && query.returning) && !("explain" in query && query.explain)) {
      return { rows: [], numAffectedRows: BigInt(on.execute(sql, params)) };
    }
    const rows = await on.queryAsync<Row>(sql, params);
    return isChange ? { rows, numAffectedRows: BigInt(rows.length) } : { rows };
  }

  /** The host returns all rows at once. */
  async *streamQuery<Row>(query: kysely.CompiledQuery): AsyncIterableIterator<kysely.QueryResult<Row>> {
    yield await this.executeQuery<Row>(query);
  }

  end(how: "commit" | "rollback"): void {
    const { transaction } = this;
    this.transaction = undefined;
    transaction?.[how]();
  }
}

const onSavepoint = (command: string) => async (connection: kysely.DatabaseConnection, name: string) =>
  void (await connection.executeQuery(kysely.CompiledQuery.raw(`${command} "${name.replaceAll('"', '""')}"`)));

function driver(database: Database): kysely.Driver {
  return {
    async init() {},
    async destroy() {},
    async releaseConnection() {},
    acquireConnection: async () => new Connection(database),
    async beginTransaction(connection: Connection, settings) {
      connection.transaction = database.begin(optionsOf(settings));
    },
    commitTransaction: async (connection: Connection) => connection.end("commit"),
    rollbackTransaction: async (connection: Connection) => connection.end("rollback"),
    savepoint: onSavepoint("SAVEPOINT"),
    rollbackToSavepoint: onSavepoint("ROLLBACK TO SAVEPOINT"),
    releaseSavepoint: onSavepoint("RELEASE SAVEPOINT"),
  };
}

/** Returns Kysely's dialect for a SQLite provider. */
export const sqliteDialect = (link?: Link): kysely.Dialect => ({
  createDriver: () => driver(open(link)),
  createAdapter: () => new kysely.SqliteAdapter(),
  createQueryCompiler: () => new kysely.SqliteQueryCompiler(),
  createIntrospector: (db) => new kysely.SqliteIntrospector(db),
});

/** Returns Kysely's dialect for a Postgres provider. */
export const postgresDialect = (link?: Link): kysely.Dialect => ({
  createDriver: () => driver(open(link)),
  createAdapter: () => new kysely.PostgresAdapter(),
  createQueryCompiler: () => new kysely.PostgresQueryCompiler(),
  createIntrospector: (db) => new kysely.PostgresIntrospector(db),
});
