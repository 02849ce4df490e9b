// Rewrites the SQL that D1 accepts and Weft's SQLite does not: named parameters, and `LIMIT` in `UPDATE` and `DELETE`.
import { type Statement, statementsOf, tokensOf } from "../../src/sql/statements.ts";

/** Gives each parameter the number that SQLite would give it, so that clauses can be moved. */
function numbered(sql: string): string {
  const names = new Map<string, number>();
  let [result, at, highest] = ["", 0, 0];
  for (const { text, start, end } of tokensOf(sql, "sqlite")) {
    if (!/^(\?|[:@$].)/.test(text)) continue;
    const name = sql.slice(start, end);
    const number =
      text === "?" ? highest + 1 : text[0] === "?" ? Number(text.slice(1)) : (names.get(name) ?? highest + 1);
    names.set(name, number);
    highest = Math.max(highest, number);
    result += `${sql.slice(at, start)}?${number}`;
    at = end;
  }
  return result + sql.slice(at);
}

const hasLimit = ({ verb, tokens }: Statement): boolean =>
  (verb === "UPDATE" || verb === "DELETE") && tokens.some(({ text }) => text === "LIMIT");

/** Moves the condition, the order and the limit into a query for the ids of the rows. */
function withoutLimit({ text, tokens, verb }: Statement): string {
  const startOf = (...words: string[]) => tokens.find((token) => words.includes(token.text))?.start;
  const order = startOf("ORDER", "LIMIT");
  const returning = startOf("RETURNING") ?? order;
  const where = startOf("WHERE") ?? returning;
  const afterVerb = tokens.findIndex((token) => token.text === verb) + 1;
  const skipped = { FROM: 1, OR: 2 }[tokens[afterVerb].text] ?? 0;
  const table = text.slice(tokens[afterVerb + skipped]?.start, verb === "UPDATE" ? startOf("SET") : where);
  const ids = `SELECT _rowid_ FROM ${table} ${text.slice(where, returning)} ${text.slice(order)}`;
  return `${text.slice(0, where)} WHERE _rowid_ IN (${ids}) ${text.slice(returning, order)}`;
}

export function converted(sql: string): Pick<Statement, "text" | "verb">[] {
  // Most statements need no tokens, which are slow to find in an interpreter.
  if (/^\s*select\b[^;:@$]*$/i.test(sql)) return [{ text: sql, verb: "SELECT" }];
  return statementsOf(sql, "sqlite").map((statement) => {
    const { text, verb } = statement;
    // The host denies these pragmas, but foreign keys are always on, and statistics change no result.
    if (/^pragma\s+(optimize|foreign_keys\s*=\s*(on|true|1))$/i.test(text)) return { text: "SELECT 1 WHERE 0", verb };
    if (hasLimit(statement)) return { text: withoutLimit(statementsOf(numbered(text), "sqlite")[0]), verb };
    return { text: /[:@$]/.test(text) ? numbered(text) : text, verb };
  });
}
