// Calls the functions of actors over NATS, as lattice/wire.md describes it.
import { randomBytes } from 'node:crypto';
import { decode, encode } from 'cborg';
import { connect } from '@nats-io/transport-node';

const TIMEOUT_MS = 5000;

/** @type {Promise<import('@nats-io/transport-node').NatsConnection> | undefined} */
let connection;

/**
 * @param {string} actor NAMESPACE/APP/NAME
 * @param {string} wit the interface, with its version
 * @param {string} fn
 * @param {...unknown} args
 */
export async function call(actor, wit, fn, ...args) {
  connection ??= connect({ servers: process.env.WEFT_NATS?.split(','), maxReconnectAttempts: -1 }).catch((error) => {
    connection = undefined;
    throw error;
  });
  const subject = `weft.${process.env.WEFT_LATTICE ?? 'default'}.front.${actor.replaceAll('/', '.')}`;
  const head = { v: 1, id: randomBytes(16), ttl: TIMEOUT_MS, sent: 0, hops: 0, by: 'node' };
  const request = encode({ ...head, to: actor, if: wit, fn, args: encode(args) });
  const message = await (await connection).request(subject, request, { timeout: TIMEOUT_MS });
  const reply = decode(message.data);
  if (reply.err) throw new Error(`${actor}: ${reply.err}: ${reply.detail}`);
  return decode(reply.ok)[0];
}

export async function close() {
  await (await connection)?.close();
}
