// Sends log records and exceptions to the host, in the format that Weft's manual calls reports.
import { encoder, free, place, placed, wasi } from "./core.ts";

/** WASI limits a blocking write to this many bytes. */
const WRITE_LEN_MAX = 4096;

export interface Report {
  level?: string;
  message?: string;
  fields?: unknown;
  exception?: { type: string; message: string; place?: string; uncaught: boolean };
}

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
