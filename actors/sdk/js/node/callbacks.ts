// Derives the asynchronous forms of Node's functions from their synchronous forms.

/** Returns a function that passes the outcome of `action` to its last argument. */
export const withCallback =
  (action: (...args: never[]) => unknown) =>
  (...args: unknown[]): void => {
    const callback = args.pop() as (error: unknown, result?: unknown) => void;
    Promise.resolve()
      .then(() => action(...(args as never[])))
      .then((result) => callback(null, result), callback);
  };
