// The producers and consumers of queues. Each message is a job, so each batch has one message.
import { type Message, deliver } from "workers:events/queue@0.1.0";
import { hooks } from "../runtime/hooks.ts";
import { viewOf } from "../runtime/web/idl.ts";
import * as jobs from "../src/jobs.ts";
import { link } from "../src/links.ts";
import { optional } from "./entrypoints.ts";
import { decode, encode } from "./values.ts";

type Delayed = { delaySeconds?: number };
type Sent = Delayed & { body: unknown; contentType?: string };

/** These are Cloudflare's limits. */
const [MESSAGE_LEN_MAX, BATCH_LEN_MAX, DELAY_SECONDS_MAX] = [128_000, 100, 86_400];

const consumers = new Map<string, { linkName: string; retries: number; retryDelay: number; deadLetters: string }>();

function store(linkName: string, message: Message, delay: number): void {
  link(linkName).use(["workers:events/queue"], () => jobs.schedule({ delay }, () => deliver(message)));
}

/** JSON follows this mark as it is. Any other body is encoded like the argument of a call. */
const JSON_MARK = "json:";

async function textOf({ body, contentType = "json" }: Sent): Promise<string> {
  if (body === undefined) throw new TypeError("Message body cannot be undefined");
  if (contentType === "v8") return encode(structuredClone(body));
  const forms: Record<string, () => string | ArrayBuffer | undefined> = {
    json: () => JSON.stringify(body),
    bytes: () => viewOf(body)?.slice().buffer,
    text: () => (typeof body === "string" ? body : undefined),
  };
  const value = forms[contentType]?.();
  if (value === undefined) throw new TypeError(`the body does not fit the content type ${contentType}`);
  if (new Blob([value]).size > MESSAGE_LEN_MAX)
    throw new Error(`Queue send failed: a message is limited to ${MESSAGE_LEN_MAX} bytes`);
  return contentType === "json" ? JSON_MARK + value : encode(value);
}

const bodyOf = (text: string): unknown =>
  text.startsWith(JSON_MARK) ? JSON.parse(text.slice(JSON_MARK.length)) : decode(text);

export function bind(linkName: string, queue: string, defaultDelay = "0"): object {
  async function prepared(sent: Sent, ofBatch?: number): Promise<[Message, number]> {
    const delay = sent.delaySeconds ?? ofBatch ?? Number(defaultDelay);
    if (!(delay >= 0 && delay <= DELAY_SECONDS_MAX))
      throw new Error(`Queue send failed: delaySeconds must be from 0 to ${DELAY_SECONDS_MAX}`);
    const id = crypto.randomUUID().replaceAll("-", "");
    return [{ queue, id, sentMs: Date.now(), earlierAttempts: 0, body: await textOf(sent) }, delay];
  }
  async function sendBatch(batch: Iterable<Sent>, options?: Delayed): Promise<void> {
    // No message is stored unless all are valid.
    const all = await Promise.all(Array.from(batch, (sent) => prepared(sent, options?.delaySeconds)));
    if (all.length === 0) throw new TypeError("sendBatch() requires at least one message");
    if (all.length > BATCH_LEN_MAX)
      throw new Error(`Queue sendBatch failed: a batch is limited to ${BATCH_LEN_MAX} messages`);
    for (const [message, delay] of all) store(linkName, message, delay);
  }
  return { sendBatch, send: (body: unknown, options?: Partial<Sent>) => sendBatch([{ ...options, body }]) };
}

async function receive(message: Message, handle: (batch: object) => Promise<unknown>): Promise<void> {
  const { queue, id } = message;
  const [consumer, job] = [consumers.get(queue), jobs.current()];
  if (!consumer) throw new Error(`this Worker does not consume the queue ${queue}`);
  const attempts = message.earlierAttempts + (job?.attempt ?? 1);
  // The first decision about a message counts.
  let decision: "ack" | Delayed | undefined;
  let reason = "the Worker has asked for a retry";
  const ack = () => void (decision ??= "ack");
  const retry = (options?: Delayed) => void (decision ??= options ?? {});
  const messages = [{ id, timestamp: new Date(message.sentMs), body: bodyOf(message.body), attempts, ack, retry }];
  // The link of the job can allow more attempts than this consumer does.
  if (attempts > consumer.retries + 1)
    [decision, reason] = [{}, "the message has no retries left: the log has its errors"];
  else
    await handle({ queue, messages, ackAll: ack, retryAll: retry }).catch((error: unknown) => {
      hooks.report(error);
      reason = `${error}`;
      retry();
    });
  if (!decision || decision === "ack") return;

  const [delay, dead] = [decision.delaySeconds ?? consumer.retryDelay, consumers.get(consumer.deadLetters)];
  const hasRetries = attempts <= consumer.retries;
  // The host chooses the pause before it retries a job, so a message with its own delay becomes a new job.
  if (hasRetries && (delay > 0 || job?.isLast))
    store(consumer.linkName, { ...message, earlierAttempts: attempts }, delay);
  else if (!hasRetries && dead)
    store(dead.linkName, { ...message, queue: consumer.deadLetters, earlierAttempts: 0 }, 0);
  else jobs.fail(reason);
}

/** Lets the Worker consume `queue`. `deadLetters` names another queue that it consumes. */
export function consume(queue: string, linkName: string, retries: string, retryDelay: string, deadLetters = ""): void {
  consumers.set(queue, { linkName, retries: Number(retries), retryDelay: Number(retryDelay), deadLetters });
  optional.deliver = receive;
}
