import type { DrizzleConfig } from "drizzle-orm";
import { type SqliteRemoteDatabase, drizzle as proxy } from "drizzle-orm/sqlite-proxy";
import { withTransactions } from "./drizzle.ts";
import type { Link } from "./links.ts";
import { type Parameter, type Statements, type Table, open } from "./sql.ts";

function run(on: Statements, statement: string, params: Parameter[], method: string): { rows: unknown[] } {
  if (method === "run") return Object.assign({ rows: [] }, { changes: on.execute(statement, params) });
  return resultOf(on.table(statement, params), method);
}

function resultOf({ rows }: Table, method: string): { rows: unknown[] } {
  // Drizzle expects `undefined` if `get` finds no row, although its type does not say so.
  return { rows: method === "get" ? (rows[0] as unknown[]) : rows };
}

/** Returns Drizzle for a SQLite provider. */
export function drizzle<Schema extends Record<string, unknown> = Record<string, never>>(
  config: DrizzleConfig<Schema> & { link?: Link } = {},
): SqliteRemoteDatabase<Schema> {
  const database = open(config.link);
  return withTransactions(database, (on) =>
    proxy(
      async (statement, params, method) =>
        method === "run"
          ? run(on, statement, params, method)
          : resultOf(await on.tableAsync(statement, params), method),
      async (batch) => {
        const all = (on: Statements) => batch.map(({ sql, params, method }) => run(on, sql, params, method));
        return on === database ? database.transaction(all) : all(on);
      },
      config,
    ),
  );
}
