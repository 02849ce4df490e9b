// Sends log records, exceptions and routes to the host, in the format that Weft's manual calls reports.
import { hooks } from "../hooks.ts";
import { encoder, free, place, placed, wasi, wordAt } from "./core.ts";

/** WASI limits a blocking write to this many bytes. */
const WRITE_LEN_MAX = 4096;

export interface Report {
  level?: string;
  message?: string;
  fields?: unknown;
  exception?: { type: string; message: string; place?: string; uncaught: boolean };
  dropped?: "timer";
  "start-up"?: { repeat?: string; "shares-random-values"?: boolean; "is-running"?: boolean };
}

/** The result of `check-write` by which a host says that it reads reports of routes. */
const HOST_WITH_ROUTES = 65_539;
/** The host ignores a longer route. */
const ROUTE_LEN_MAX = 256;

/** Returns the report of the route that a framework has matched. */
export const routeReport = (route: string): string =>
  `{"route":${JSON.stringify(route.slice(0, ROUTE_LEN_MAX + 1))}}\n`;

/** A host restores only an instance that leaves few handles open. */
let hasOpenStream = false;

/** Writes the result of `routeReport`, unless the host would only log it. */
export function sendRoute(line: string): void {
  const stream = wasi.stderr$getStderr();
  // Weft takes every write at once, and the instance serves no other request, so nothing has to be freed.
  if (hooks.isPacked && !hasOpenStream) {
    hasOpenStream = !hooks.isWarming;
    wasi.outputStream$writeZeroes(stream, 0n);
    place(line);
    wasi.outputStream$write(stream, placed.at, placed.len);
    return;
  }
  const room = wasi.outputStream$checkWrite(stream);
  // The warm-up takes the path that requests take.
  if (wordAt(room + 8) === HOST_WITH_ROUTES || hooks.isWarming) {
    free(wasi.outputStream$writeZeroes(stream, 0n));
    place(line);
    free(wasi.outputStream$blockingWriteAndFlush(stream, placed.at, placed.len));
  }
  free(room);
  wasi.drop$outputStream(stream);
}

/** Reports that the invocation ends before one of its timers is due. */
export const sendDropped = (): void => send({ dropped: "timer" });

/** Writes one report. A failure to write the log can be reported nowhere. */
export function send(report: Report): void {
  // A lone surrogate is not valid in the host's JSON.
  const json = JSON.stringify(report, (_, part) => (typeof part === "string" ? part.toWellFormed() : part));
  const line = encoder.encode(`${json}\n`);
  const stream = wasi.stderr$getStderr();
  // This call is the mark of a report.
  free(wasi.outputStream$writeZeroes(stream, 0n));
  for (let start = 0; start < line.length; start += WRITE_LEN_MAX) {
    place(line.subarray(start, start + WRITE_LEN_MAX));
    free(wasi.outputStream$blockingWriteAndFlush(stream, placed.at, placed.len));
  }
  wasi.drop$outputStream(stream);
}
