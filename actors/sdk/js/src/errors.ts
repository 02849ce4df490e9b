/** The fields with which Postgres has rejected a statement. They can quote the values of rows. */
export interface ServerError {
  /** The SQLSTATE, such as `23505`. */
  code: string;
  message: string;
  detail?: string;
  hint?: string;
  schema?: string;
  table?: string;
  column?: string;
  constraint?: string;
}

/** A failure of a store, a broker or another interface of the host. */
export class StoreError extends Error {
  override name = "StoreError";
  /** The kind of failure, such as `constraint`, `busy` or `unavailable`. It is `other` if the interface has no kinds. */
  readonly code: string;
  /** For the code `constraint`: `unique`, `not-null`, `foreign-key`, `check` or `other`. */
  readonly constraint: string | undefined;
  /** For a batch: the index of the statement that failed, unless the batch failed as a whole. */
  declare readonly statement?: number;
  /** The server's own description, if Postgres has rejected the statement and the actor imports `@weft/sdk/postgres`. */
  declare readonly server?: ServerError;

  constructor(message: string, code = "other", constraint?: string) {
    super(message);
    this.code = code;
    this.constraint = constraint;
  }
}
