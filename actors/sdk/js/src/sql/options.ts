// Converts the options that Drizzle and Kysely give to a transaction.
import { checkOptions } from "../host.ts";
import type { TransactionOptions } from "../sql.ts";

export interface OfLibrary {
  isolationLevel?: string;
  accessMode?: string;
}

export function optionsOf(given: OfLibrary): TransactionOptions {
  // SQLite's `behavior` has no effect, because each transaction gets the writer at once.
  checkOptions(given, ["isolationLevel", "accessMode", "behavior"]);
  // Postgres treats these two levels alike.
  const level = given.isolationLevel?.replace("uncommitted", "committed").replace(" ", "-");
  return { isolation: level as TransactionOptions["isolation"], readOnly: given.accessMode === "read only" };
}
