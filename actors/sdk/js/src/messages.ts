import * as consumer from "wasmcloud:messaging/consumer@0.2.0";
import { type Data, call, toBytes, toText } from "./host.ts";
import type { Link } from "./links.ts";

const INTERFACES = ["wasmcloud:messaging/consumer"];

interface Received {
  subject: string;
  body: Uint8Array;
  replyTo?: string | undefined;
}

export class Message implements Received {
  readonly subject: string;
  readonly body: Uint8Array;
  /** The subject to which a reply is published, if the sender waits for one. */
  readonly replyTo: string | undefined;

  constructor({ subject, body, replyTo }: Received) {
    this.subject = subject;
    this.body = body;
    this.replyTo = replyTo;
  }

  text(): string {
    return toText(this.body);
  }

  json<T = unknown>(): T {
    return JSON.parse(this.text()) as T;
  }
}

export function publish(subject: string, body: Data, options: { link?: Link } = {}): void {
  call(() => consumer.publish({ subject, body: toBytes(body) }), options.link, INTERFACES);
}

/** Publishes a message, and waits for the first reply. */
export function request(subject: string, body: Data, options: { timeoutMs?: number; link?: Link } = {}): Message {
  const ask = () => consumer.request(subject, toBytes(body), options.timeoutMs ?? 5000);
  return new Message(call(ask, options.link, INTERFACES));
}

/** Returns the export that subscriptions call: `export const handler = onMessage((message) => …)`. */
export function onMessage(handle: (message: Message) => unknown): { handleMessage(message: Received): Promise<void> } {
  return { handleMessage: async (message) => void (await handle(new Message(message))) };
}
