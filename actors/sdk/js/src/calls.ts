// Awaited calls of other actors, which overlap with each other, with timers and with outgoing requests.
import { type Failure, prepare } from "weft:awaited/awaited-calls@0.1.0";
import { release } from "./host.ts";

/** The type of an object that implements `Interface`. Each of its functions may be `async`. */
export type Callee<Interface> = {
  [Name in keyof Interface]: Interface[Name] extends (...args: infer Args) => infer Result
    ? (...args: Args) => Result | Promise<Result>
    : Interface[Name];
};

/** An awaited call has no result, because its callee has failed, was too slow or could not be reached. */
export class CallError extends Error {
  override name = "CallError";
  readonly kind: Failure["kind"];
  /** Whether the function may have run, in part or completely. */
  readonly mayHaveRun: boolean;

  constructor({ kind, message, mayHaveRun }: Failure) {
    super(message);
    this.kind = kind;
    this.mayHaveRun = mayHaveRun;
  }
}

/** The parts of runtime/hooks.ts and tools/bindings.js that this module uses. */
interface Runtime {
  imports: Map<unknown, { signature: unknown; unchecked(...args: unknown[]): unknown }>;
  checkArguments(signature: unknown, args: unknown[]): unknown[];
  handleOf(resource: object): number;
  loop: { waitFor(pollable: number, task: () => void): void; defer(task: () => void): void };
  runningCalls?: Promise<void>;
}

const runtime = (globalThis as unknown as { $weft: Runtime }).$weft;

let running = 0;
let endInvocation: () => void;

/** Waits for the end of a call. Meanwhile the invocation does not end, because that would cancel the call. */
function endOf(pollable: object): Promise<void> {
  running++;
  runtime.runningCalls ??= new Promise((resolve) => (endInvocation = resolve));

  return new Promise((resolve) =>
    runtime.loop.waitFor(runtime.handleOf(pollable), () => {
      release(pollable);
      resolve();

      // The code that has awaited this call may start another one.
      runtime.loop.defer(() => {
        if (--running > 0) return;
        runtime.runningCalls = undefined;
        endInvocation();
      });
    }),
  );
}

function orCallError<T>(action: () => T): T {
  try {
    return action();
  } catch (error) {
    throw error instanceof Error && "payload" in error ? new CallError(error.payload as Failure) : error;
  }
}

/**
 * Starts a call of a function that the actor imports from another actor, as in `await call(quote, item)`.
 *
 * The promise is rejected with a `CallError` if the callee has not answered. If the callee has returned an `err`, the
 * promise is rejected with an error that has this value as its `payload`.
 */
export async function call<Args extends unknown[], Result>(
  imported: (...args: Args) => Result,
  ...args: Args
): Promise<Result> {
  const known = runtime.imports.get(imported);
  if (!known)
    throw new TypeError("pass an imported function of another actor and its arguments, as in call(quote, item)");
  const checked = runtime.checkArguments(known.signature, args);

  // As `weft:awaited` requires, the import is called once to start the call, and once more for its result.
  const handle = orCallError(() => prepare(undefined));
  try {
    known.unchecked(...checked);
    await endOf(handle.subscribe());

    orCallError(() => handle.collect());
    return known.unchecked(...checked) as Result;
  } finally {
    release(handle);
  }
}
