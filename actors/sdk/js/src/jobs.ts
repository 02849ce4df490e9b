// Controls durable calls, which are the calls of functions without a result on a link with `queue`.
import * as jobs from "weft:calls/jobs@0.1.0";
import { call, checkOptions } from "./host.ts";

export interface Options {
  /** The job does not run before this many seconds have passed. Fractions are allowed. */
  delay?: number;
  /** The job does not run before this time. */
  at?: Date;
  /** The job is dropped if its queue already has a job with this key. */
  key?: string;
}

export interface Job {
  /** The id of the job, which is the same in each attempt. */
  id: string;
  /** The number of this attempt, from 1. */
  attempt: number;
  /** Whether the job becomes dead if this attempt fails. */
  isLast: boolean;
}

function toMillis(millis: number, expected: string): bigint {
  if (!(millis >= 0 && millis <= Number.MAX_SAFE_INTEGER)) throw new RangeError(`expected ${expected}`);
  return BigInt(Math.ceil(millis));
}

/** Runs `action`, whose first durable call gets these options. `action` must not be async. */
export function schedule<T>(options: Options, action: () => T): T {
  checkOptions(options, ["delay", "at", "key"]);
  const { delay, at, key } = options;
  if (at !== undefined && !(at instanceof Date)) throw new TypeError(`expected a Date as \`at\`, but got ${typeof at}`);
  if (action.constructor.name === "AsyncFunction") {
    throw new TypeError("the options would not reach a call after `await`: pass a function that is not async");
  }
  const delayMs =
    delay === undefined ? undefined : toMillis(delay * 1000, `a delay in seconds from 0, but got ${delay}`);
  const atMs = at === undefined ? undefined : toMillis(at.getTime(), `a time after 1970, but got ${at}`);
  call(() => jobs.setNext({ delayMs, atMs, key }));
  try {
    return action();
  } finally {
    // If `action` made no durable call, its options must not reach a later one.
    jobs.setNext({});
  }
}

/** Returns the job that this invocation runs, or `undefined` in an ordinary call. */
export const current = (): Job | undefined => jobs.current();

/** Makes the current attempt count as failed when its function returns. An uncaught exception also fails the attempt. */
export const fail = (reason: string): void => jobs.fail(String(reason));
