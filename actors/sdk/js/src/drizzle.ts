// Adds transactions to Drizzle's proxy drivers. Each transaction gets its own instance of Drizzle, so that other
// statements of the same request cannot run inside the transaction.
import { TransactionRollbackError } from "drizzle-orm";
import { Database, type Statements } from "./sql.ts";

export function withTransactions<Db extends object>(on: Statements, create: (on: Statements) => Db): Db {
  return Object.assign(create(on), {
    async transaction<T>(work: (db: Db) => Promise<T>, config?: object): Promise<T> {
      if (Object.keys(config ?? {}).some((key) => key !== "behavior")) {
        throw new TypeError("a transaction takes no options, because the provider's `config` sets its isolation level");
      }
      if (!(on instanceof Database))
        throw new TypeError("transactions cannot be nested, because Weft has no savepoints");
      return on.transaction(async (inner) => work(withTransactions(inner, create)));
    },
    rollback(): never {
      throw new TransactionRollbackError();
    },
  });
}
