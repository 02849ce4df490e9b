/** A failure of a store, a broker or another interface of the host. */
export class StoreError extends Error {
  override name = "StoreError";
  /** The kind of failure, such as `constraint`, `busy` or `unavailable`. It is `other` if the interface has no kinds. */
  readonly code: string;
  /** For the code `constraint`: `unique`, `not-null`, `foreign-key`, `check` or `other`. */
  readonly constraint: string | undefined;
  /** For a batch: the index of the statement that failed, unless the batch failed as a whole. */
  declare readonly statement?: number;

  constructor(message: string, code = "other", constraint?: string) {
    super(message);
    this.code = code;
    this.constraint = constraint;
  }
}
