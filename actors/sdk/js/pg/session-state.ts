// Finds the statements that expect their connection to keep a state. tests/postgres-sessions.js has the cases.
import type { Transaction } from "../src/sql.ts";
import type { Statement } from "../src/sql/statements.ts";

/** Finds the temporary tables and views that have the name of a lasting one. */
const HIDING = `SELECT own.relname::text FROM pg_class own JOIN pg_class other USING (relname)
  WHERE own.relnamespace = pg_my_temp_schema() AND other.relpersistence <> 't' AND other.relkind IN ('r', 'p', 'v', 'm', 'f')`;

/** After the transaction, the statements that mean such a temporary table would change the lasting table. */
export function refuseHiding(transaction: Transaction): void {
  const [row] = transaction.table(HIDING).rows;
  if (row)
    throw new Error(`the temporary ${row[0]} would not last, and hides a lasting table or view: use another name`);
}

/**
 * The host resets a connection after each transaction, so later statements would silently miss such a table.
 * Returns whether the statement creates a temporary object that the client may expect after its transaction.
 */
export function refuseSessionState({ text, tokens }: Statement, isInTransaction: boolean): boolean {
  if (!/\b(pg_)?temp/i.test(text)) return false;

  const words = tokens.map((token) => token.text).join(" ");
  const isTable = /^CREATE (GLOBAL |LOCAL )?TEMP(ORARY)? /.test(words);
  // Such an object serves the rest of its transaction, like the function that Sequelize creates and drops in one query.
  const isOther =
    /^CREATE (OR REPLACE TEMP(ORARY)? |.*\bPG_TEMP \.)/.test(words) ||
    /(?<!(INSERT|MERGE)) INTO (GLOBAL |LOCAL )?TEMP(ORARY)? (?!FROM )/.test(words);

  if (isInTransaction ? isTable && !words.includes(" ON COMMIT DROP") : isTable || isOther)
    throw new Error("a temporary object would not last: create a table with ON COMMIT DROP in a transaction");
  return isOther;
}
