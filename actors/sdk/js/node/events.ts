// The package `events`, with the newer functions from unenv. Older code calls `EventEmitter` without `new`, which unenv's class
// does not allow.
import EventEmitter from "events/events.js";
import { addAbortListener, getEventListeners, on, once } from "unenv/node/events";

/** Only an emitter warns about many listeners, so an `EventTarget` needs no limit. */
function setMaxListeners(count: number, ...targets: Partial<EventEmitter>[]): void {
  if (targets.length === 0) EventEmitter.defaultMaxListeners = count;
  for (const target of targets) target.setMaxListeners?.(count);
}

export default Object.assign(EventEmitter, { addAbortListener, getEventListeners, on, once, setMaxListeners });
