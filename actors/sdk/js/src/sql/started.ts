// Collects the queries that code starts without waiting, and gives them to the host together.
//
// The engine cannot wait for the host in its event loop. The queries are therefore sent when no further one follows,
// or before the actor calls any other import, so that everything takes effect in its order.
import { hooks } from "../../runtime/hooks.ts";
import { hasTimers, reactions } from "../../runtime/wasi/loop.ts";
import type { Link } from "../links.ts";
import { callSql } from "./failures.ts";
import { overlap, query } from "./rows.ts";
import type { Query, Row, Table } from "./values.ts";

/** The branches of a `Promise.all` reach their queries after different numbers of promise jobs. */
const QUIET_JOBS = 4;
/** The host runs no more queries at once. */
const OVERLAPPING_MAX = 8;

interface Started {
  query: Query;
  link: Link | undefined;
  /** The app's span in which the query was started. */
  span: object | undefined;
  resolve(rows: Row[] | Table): void;
  reject(error: unknown): void;
}

let started: Started[] = [];
let jobsLeft = 0;

function send(): void {
  const all = started;
  started = [];
  hooks.sendStarted = undefined;
  for (let next = 0; next < all.length;) {
    const { link } = all[next];
    const queries: Query[] = [];
    for (let at = next; at < all.length && at < next + OVERLAPPING_MAX && all[at].link?.name === link?.name; at++) {
      queries.push(all[at].query);
    }
    const { tracing } = hooks;
    try {
      if (tracing) {
        tracing.tell(all.slice(next, next + queries.length).map(({ span }) => span ?? tracing.active()));
        tracing.isChosen = true;
      }
      const outcomes = callSql(() => (queries.length > 1 ? overlap(queries) : [query(queries[0])]), link);
      for (const outcome of outcomes) {
        if (outcome instanceof Error) all[next++].reject(outcome);
        else all[next++].resolve(outcome);
      }
    } catch (error) {
      all[next++].reject(error);
    }
    if (tracing) tracing.isChosen = false;
  }
}

async function sendWhenQuiet(): Promise<void> {
  while (jobsLeft-- > 0) await undefined;
  // A loop of queries would otherwise never let a timer fire. Only a request is certain to get another turn of the loop.
  if (hasTimers() && reactions.toIdleness) setTimeout(send);
  else send();
}

export function start(query: Query, link: Link | undefined): Promise<Row[] | Table> {
  return new Promise((resolve, reject) => {
    jobsLeft = QUIET_JOBS;
    hooks.sendStarted = send;
    if (started.push({ query, link, span: hooks.tracing?.active(), resolve, reject }) === 1) void sendWhenQuiet();
  });
}
