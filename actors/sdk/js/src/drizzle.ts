// Adds transactions to Drizzle's proxy drivers. Each transaction gets its own instance of Drizzle, so that other
// statements of the same request cannot run inside the transaction.
import { TransactionRollbackError } from "drizzle-orm";
import { Database, type Statements } from "./sql.ts";

async function nested<T>(on: Statements, name: string, work: () => Promise<T>): Promise<T> {
  on.execute(`SAVEPOINT ${name}`);
  try {
    const result = await work();
    on.execute(`RELEASE SAVEPOINT ${name}`);
    return result;
  } catch (error) {
    on.execute(`ROLLBACK TO SAVEPOINT ${name}`);
    throw error;
  }
}

export function withTransactions<Db extends object>(on: Statements, create: (on: Statements) => Db, depth = 0): Db {
  return Object.assign(create(on), {
    async transaction<T>(work: (db: Db) => Promise<T>, config?: object): Promise<T> {
      if (Object.keys(config ?? {}).some((key) => key !== "behavior")) {
        throw new TypeError("a transaction takes no options, because the provider's `config` sets its isolation level");
      }
      const run = async (inner: Statements) => work(withTransactions(inner, create, depth + 1));
      return on instanceof Database ? on.transaction(run) : nested(on, `weft_${depth}`, () => run(on));
    },
    rollback(): never {
      throw new TransactionRollbackError();
    },
  });
}
