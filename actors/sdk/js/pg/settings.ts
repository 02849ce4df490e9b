// Remembers the `SET` statements of a client. The host lends a connection for one transaction, so each transaction repeats them.
import type { Statement } from "../src/sql/statements.ts";

/** The settings that change how statements behave, but not whose statements they are, or which tables they name. */
const REPEATED =
  `application_name idle_in_transaction_session_timeout jit lock_timeout statement_timeout synchronous_commit
  timezone work_mem default_transaction_isolation`.split(/\s+/);

/** The settings that need no action, with the values that the host always has. Clients get no notices. */
const FIXED: Record<string, RegExp | undefined> = {
  client_encoding: /^'?(utf-?8|unicode)'?$/i,
  client_min_messages: /./,
  datestyle: /^'?iso(, ?mdy)?'?$/i,
  extra_float_digits: /^'?[123]'?$/,
  intervalstyle: /^'?postgres'?$/i,
  standard_conforming_strings: /^'?(on|true)'?$/i,
  timezone: /^('?(utc|etc\/utc|gmt|default|local)'?|(interval )?'\+00:00'( hour to minute)?)$/i,
};

const SET = /^SET\s+(?:SESSION\s+)?(?:(TIME\s+ZONE)|(NAMES)|(\w+)\s*(?:=|TO\b))\s*([^]+)$/i;
const CHARACTERISTICS = /^SET\s+SESSION\s+CHARACTERISTICS\s+AS\s+(TRANSACTION\s[^]+)$/i;

/** A change of a setting. `local` is the statement that makes it for one transaction, unless the setting has its default. */
export interface Change {
  name: string;
  local?: string;
  /** Whether the client asks for UTC, which most sessions have anyway. */
  isUtc?: boolean;
}

/** Returns `undefined` unless the statement is a harmless `SET` or `RESET` for the session. */
export function changeOf({ text, tokens, verb }: Statement): Change | undefined {
  if (verb === "RESET" && tokens.length === 2) {
    const name = tokens[1].text.toLowerCase();
    return REPEATED.includes(name) || FIXED[name] ? { name } : undefined;
  }
  if (verb !== "SET") return undefined;

  const [, modes] = CHARACTERISTICS.exec(text) ?? [];
  if (modes) {
    // A statement must not replace an earlier one that has set other modes.
    const kinds = modes.toLowerCase().match(/isolation|(?<=read\s+)(only|write)|deferrable/g) ?? [];
    return { name: `default_transaction_${kinds.join("_").replace("write", "only")}`, local: `SET ${modes}` };
  }

  const [, zone, names, word = "", value] = SET.exec(text) ?? [];
  const name = zone ? "timezone" : names ? "client_encoding" : word.toLowerCase();
  if (FIXED[name]?.test(value)) return { name, isUtc: name === "timezone" && !/default|local/i.test(value) };
  if (!REPEATED.includes(name)) return undefined;
  return { name, local: `SET LOCAL ${zone ?? `${name.replace("default_", "")} =`} ${value}` };
}
