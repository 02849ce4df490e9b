// Usage: node worker.js URL PORT [batched]
// Runs Graphile Worker behind the same path as the guest `resilient`: /enqueue?how=nothing|time&times=N
import console from "node:console";
import { createServer } from "node:http";
import { performance } from "node:perf_hooks";
import { argv } from "node:process";
import { URL } from "node:url";
import { Logger, makeWorkerUtils, run } from "graphile-worker";

const [connectionString, port, mode] = argv.slice(2);
const now = () => Math.round((performance.timeOrigin + performance.now()) * 1000);
// The default logger prints a line for each job, which Weft does not.
const logger = new Logger(() => () => {});
const batches = { localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };

await run({
  connectionString,
  logger,
  concurrency: 16,
  noHandleSignals: true,
  preset: { worker: mode === "batched" ? batches : {} },
  taskList: { nothing() {}, time: ({ at }) => console.log(`waited ${now() - at} us`) },
});
const queue = await makeWorkerUtils({ connectionString, logger });

createServer(async (request, response) => {
  const query = new URL(request.url, "http://localhost").searchParams;
  const length = Number(query.get("times"));
  if (query.get("how") === "time") await queue.addJob("time", { at: now() });
  else await queue.addJobs(Array.from({ length }, () => ({ identifier: "nothing", payload: {} })));
  response.end("ended");
}).listen(Number(port), "127.0.0.1");
