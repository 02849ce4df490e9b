// Adds the server's own description to the errors of statements.
import { type ServerError, StoreError } from "../errors.ts";
import { call } from "../host.ts";
import type { Link } from "../links.ts";

export const INTERFACES = ["weft:sql/database"];

/** sql/server-errors.ts sets this function, so that other actors do not import `weft:sql-errors`. */
export const source: { lastFailure?(position: number): ServerError | undefined } = {};

/** Call it before any other function of the host. `position` is the index among queries that have overlapped. */
export function described<T>(error: T, position = 0): T {
  const server = error instanceof StoreError && source.lastFailure?.(position);
  // The server may have described an earlier attempt.
  if (server && !["unavailable", "may-have-committed"].includes(error.code)) Object.assign(error, { server });
  return error;
}

/** Like `call`, for a function of SQL. */
export function callSql<T>(action: () => T, link?: Link): T {
  try {
    return call(action, link, INTERFACES);
  } catch (error) {
    throw described(error);
  }
}
