// Adds transactions to Drizzle's proxy drivers. Each transaction gets its own instance of Drizzle, so that other
// statements of the same request cannot run inside the transaction.
import { TransactionRollbackError } from "drizzle-orm";
import { Database, type Statements, type Transaction } from "./sql.ts";
import { type OfLibrary, optionsOf } from "./sql/options.ts";

export function withTransactions<Db extends object>(on: Statements, create: (on: Statements) => Db): Db {
  return Object.assign(create(on), {
    async transaction<T>(work: (db: Db) => Promise<T>, config: OfLibrary = {}): Promise<T> {
      const run = async (inner: Transaction) => work(withTransactions(inner, create));
      return on instanceof Database ? on.transaction(run, optionsOf(config)) : (on as Transaction).transaction(run);
    },
    rollback(): never {
      throw new TransactionRollbackError();
    },
  });
}
