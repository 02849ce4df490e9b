// Learns that the client of the current request has left.
import { wasi } from "./core.ts";

/** Weft fires a timer of this duration when the client leaves. On other hosts, it lasts 146 years. */
const UNTIL_DEPARTURE_NS = (1n << 62n) + 1n;

/** The loop includes `pollable` in its waits while `listeners` has an element, but never waits for it alone. */
export const client: { hasLeft: boolean; pollable: number; listeners: (() => void)[] } = {
  hasLeft: false,
  pollable: 0,
  listeners: [],
};

/** Runs `listener` when the client leaves, or at once if it has left. */
export function onDeparture(listener: () => void): void {
  if (client.hasLeft) listener();
  else client.listeners.push(listener);
}

export const departurePollable = (): number =>
  (client.pollable ||= wasi.monotonicClock$subscribeDuration(UNTIL_DEPARTURE_NS));

/** Ends the watch, because the response has ended or another one begins. */
export function forgetClient(): void {
  if (client.pollable !== 0) wasi.drop$pollable(client.pollable);
  client.pollable = client.listeners.length = 0;
}

export function noteDeparture(): void {
  const listeners = client.listeners.splice(0);
  client.hasLeft = true;
  forgetClient();
  for (const listener of listeners) listener();
}

/** Asks the host without a wait. A write can fail before the loop has seen the departure. */
export function checkClient(): void {
  if (client.listeners.length > 0 && wasi.pollable$ready(departurePollable())) noteDeparture();
}
