import type { DrizzleConfig } from "drizzle-orm";
import { type PgRemoteDatabase, drizzle as proxy } from "drizzle-orm/pg-proxy";
import { withTransactions } from "./drizzle.ts";
import type { Link } from "./links.ts";
import { open } from "./sql.ts";

/** Returns Drizzle for a Postgres provider. */
export function drizzle<Schema extends Record<string, unknown> = Record<string, never>>(
  config: DrizzleConfig<Schema> & { link?: Link } = {},
): PgRemoteDatabase<Schema> {
  return withTransactions(open(config.link), (on) =>
    proxy(
      async (statement, params, method) => ({
        rows: method === "all" ? (await on.tableAsync(statement, params)).rows : await on.queryAsync(statement, params),
      }),
      config,
    ),
  );
}
