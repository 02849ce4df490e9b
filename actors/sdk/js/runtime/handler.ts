// Answers a request of `wasi:http` with the response of the app, and keeps the invocation alive for the work that follows.
import { exit } from "wasi:cli/exit@0.2.10";
import { env } from "./environment.ts";
import { hooks } from "./hooks.ts";
import { reportRejections } from "./rejections.ts";
import type { OutgoingBody } from "./wasi/bodies.ts";
import { client, forgetClient, onDeparture } from "./wasi/client.ts";
import { SHORT_TEXT_LEN_MAX, sendShortText } from "./wasi/common.ts";
import { sendHead } from "./wasi/heads.ts";
import { defer, finishWork, hasWork, reactions, requestTurn } from "./wasi/loop.ts";
import { headOf, pack, setResult } from "./wasi/packed.ts";
import { type Source, discard, encoded, isWhole, lengthOf, writeAll } from "./web/body.ts";
import { Event, type EventTarget, dispatch, hasListeners } from "./web/events.ts";
import { announcedLength, ownLength, toSend } from "./web/headers.ts";
import { STATE } from "./web/idl.ts";
import { type Request, incomingRequest } from "./web/request.ts";
import { PLAIN, Response } from "./web/response.ts";

export interface App {
  /** Whether `fetch` itself calls the listeners for requests. */
  asksListeners?: boolean;
  fetch(request: Request, env: object, event: FetchEvent): unknown;
}

const EXCHANGE = Symbol("exchange");

/** The event of a listener for `fetch`. It is also the third argument of the app's `fetch`. */
class FetchEvent extends Event {
  declare [EXCHANGE]: Exchange;

  get request(): Request {
    return this[EXCHANGE].request;
  }

  /** The properties that a Worker's caller has set. No caller on Weft sets any. */
  get props(): object {
    return {};
  }

  respondWith(response: unknown): void {
    if (!this[STATE].current || this[EXCHANGE].isAnswered) {
      throw new DOMException("call respondWith once, before the listener returns", "InvalidStateError");
    }
    this.stopImmediatePropagation();
    this[EXCHANGE].answer(response);
  }

  waitUntil(promise: unknown): void {
    this[EXCHANGE].waitUntil(promise);
  }

  /** An actor has no origin server behind it, so an exception still leads to the status 500. */
  passThroughOnException(): void {}
}

const hasStream = (response: Response): boolean =>
  !response[PLAIN] && response[STATE].content?.source instanceof ReadableStream;

const failure = (): Response => new Response("Internal Server Error", { status: 500 });

/** Reports an error, unless it only says that the client has left. */
function report(error: unknown): void {
  if (!client.hasLeft || Object(error).name !== "AbortError") hooks.report(error);
}

// The engine records the stack whenever a promise is created or resolved. The promise of the first request is therefore
// created during the build, and it is resolved by a job without a stack.
const prepared = [Promise.withResolvers<void>()];
const { queueJob } = hooks;

/** One request and its response. */
export class Exchange {
  declare request: Request;
  declare outparam: number;
  /** The address of the result of the packed handler, or 0 if the host has called the standard handler. */
  declare resultAt: number;
  declare isAnswered: boolean;
  /** Set once the head has been sent. */
  declare body: OutgoingBody | undefined;
  /** Whether the response has ended. */
  declare isSent: boolean;
  declare isBroken: boolean;
  /** Whether the invocation has begun to wait for the timers and requests that its handler has left. */
  declare isFinishing: boolean;
  /** The number of things for which the invocation waits: its response, and the promises of `waitUntil`. */
  declare unfinished: number;
  declare ending: PromiseWithResolvers<void>;

  constructor(request: Request, outparam: number, resultAt: number) {
    this.request = request;
    this.resultAt = resultAt;
    this.outparam = outparam;
    this.isAnswered = this.isSent = this.isBroken = this.isFinishing = false;
    this.body = undefined;
    this.unfinished = 1;
    this.ending = (!hooks.isBuilding && prepared.pop()) || Promise.withResolvers();
  }

  start(app: App | undefined, isWithListeners: boolean): FetchEvent {
    // The constructors of the class would take longer than most handlers.
    const event: FetchEvent = Object.create(FetchEvent.prototype);
    event[STATE] = { type: "fetch" };
    event[EXCHANGE] = this;
    hooks.context = event;
    if (isWithListeners && !app?.asksListeners) dispatch(globalThis as unknown as EventTarget, event, true);
    if (this.isAnswered) return event;
    try {
      if (!app) throw new TypeError("no listener has responded, and the actor has no `export default { fetch }`");
      this.answer(app.fetch(this.request, env, event));
    } catch (error) {
      this.answer(Promise.reject(error));
    }
    return event;
  }

  /** The response is sent by a task, so that a simple invocation ends in the same turn of the loop. */
  answer(response: unknown): void {
    this.isAnswered = true;
    if (response instanceof Response && !hasStream(response)) return defer(() => this.send(response));
    requestTurn();
    Promise.resolve(response).then(
      (value) =>
        value instanceof Response && hasStream(value) ? this.sendAtOnce(value) : defer(() => this.send(value)),
      (error: unknown) => (report(error), defer(() => this.send(failure()))),
    );
  }

  /**
   * Begins to read a stream before the app's other promise jobs have run. workerd begins later, but its native streams also deliver later.
   * React thus has rendered equally much at the first read, and writes the same page.
   */
  sendAtOnce(response: Response): void {
    try {
      this.send(response, defer);
    } catch (error) {
      defer(() => {
        throw error;
      });
    }
  }

  waitUntil(promise: unknown): void {
    this.unfinished++;
    Promise.resolve(promise)
      .catch(hooks.report)
      .then(() => defer(() => this.finishOne()));
  }

  /** Outside a task, `later` must run its argument in one. */
  send(response: unknown, later?: typeof defer): void {
    // An exception elsewhere has ended the response already.
    if (this.body || this.isSent) return;
    if (!(response instanceof Response)) throw new TypeError("fetch() returned no Response");
    const isHead = this.request[STATE].method === "HEAD";
    const plain = response[PLAIN];
    // The host gets a packed response only when the invocation ends.
    const isLast = this.unfinished === 1 && !hooks.runningCalls && !hooks.sendStarted && !hasWork();
    if (this.resultAt !== 0 && isLast && !isHead && this.pack(response)) {
      this.isSent = true;
      return this.finishOne();
    }
    if (plain && !plain.state && !isHead && plain.text.length <= SHORT_TEXT_LEN_MAX) {
      sendShortText(this.outparam, plain.type, plain.text);
      this.isSent = true;
      return this.finishOne();
    }
    const { status, headers, content } = response[STATE];
    if (status === 0) throw new TypeError("fetch() returned Response.error()");
    const source = content ? encoded(content.take()) : undefined;
    // These responses describe a body that they do not have.
    const length = source
      ? (lengthOf(source) ?? ownLength(headers))
      : isHead || status === 304
        ? announcedLength(headers)
        : "0";
    const body = (this.body = sendHead(this.outparam, status, toSend(headers, length)));
    if (source && isHead) discard(source);
    else if (source && !(source instanceof Uint8Array && body.tryWrite(source))) return this.stream(source, body);
    body.finish();
    if (later) later(() => this.finishResponse());
    else this.finishResponse();
  }

  /** Makes `response` the result of the packed handler, if its body is in memory. */
  pack(response: Response): boolean {
    const plain = response[PLAIN];
    if (plain && !plain.state) return pack(this.resultAt, `200content-type\n${plain.type}\n\0`, plain.text);

    const { status, headers, content } = response[STATE];
    const body = content ? content.source : "";
    const isInMemory = (typeof body === "string" || body instanceof Uint8Array) && !content?.isTaken;
    const head = isInMemory && status !== 0 && status !== 304 && headOf(status, toSend(headers, null));
    if (!head || !pack(this.resultAt, head, body)) return false;
    content?.take();
    return true;
  }

  stream(source: Source, body: OutgoingBody): void {
    const end = (): void => {
      body.finish();
      this.finishResponse();
    };
    writeAll(source, body).then(
      () => defer(end),
      (error: unknown) => {
        if (client.hasLeft) return (body.abort(), defer(end));
        hooks.report(error);
        defer(() => this.breakOff());
      },
    );

    // The host reads a whole body even without a client.
    if (!isWhole(source)) onDeparture(() => body.abort());
  }

  finishResponse(): void {
    if (this.isSent) return;
    this.isSent = true;
    this.finishOne();
  }

  /** Call it only in a task, when no promise job is pending. */
  finishOne(): void {
    if (this.isSent && client.listeners.length + client.pollable > 0) forgetClient();
    if (--this.unfinished > 0) return;
    if (hooks.runningCalls) return this.waitUntil(hooks.runningCalls);
    hooks.sendStarted?.();
    if (!this.isFinishing && hasWork()) {
      this.isFinishing = true;
      return this.waitUntil(finishWork());
    }
    if (this.isBroken) exit({ tag: "err", val: undefined });
    reactions.hasEnded = hooks.isReused = true;
    reportRejections();
    queueJob(this.ending.resolve);
  }

  /** A client must not take a part of a body for the whole. The invocation fails when the work of `waitUntil` is done. */
  breakOff(): void {
    this.isBroken = true;
    this.body?.abort();
    this.finishResponse();
  }

  /** Ends the response after an error that has been reported. */
  fail(): void {
    if (!this.body) this.send(failure());
    else if (!this.isSent) this.breakOff();
  }

  /** Ends a wait that nothing can end any more. */
  giveUp(): void {
    const what = this.isSent ? "a promise of waitUntil" : this.body ? "its body" : "its response";
    hooks.report(
      new Error(`the handler waits for ${what}, but no timer or request is pending that could end the wait`),
    );
    if (!this.isSent) return this.fail();
    this.unfinished = 1;
    this.finishOne();
  }
}

/** The handler of requests is the default export, or else the server of `node:http`. */
export const served: { app?: App } = { app: undefined };

function startPrepared(exchange: Exchange): void {
  hooks.context = exchange;
  requestTurn();
  hooks.prepare().then(
    () => exchange.start(served.app, hasListeners(globalThis, "fetch")),
    (error: unknown) => exchange.answer(Promise.reject(error)),
  );
}

/** Implements both handlers. The standard handler passes zeros for the packed request and for the result. */
export function handle(at: number, len: number, request: number, outparam: number, resultAt: number): Promise<void> {
  let exchange: Exchange;
  if (resultAt !== 0) setResult(resultAt, at, 0);
  hooks.isPacked = resultAt !== 0;
  try {
    exchange = new Exchange(incomingRequest(request, at, len), outparam, resultAt);
  } catch {
    // The client has named a host that no URL can have.
    return Promise.resolve(sendHead(outparam, 400, []).finish());
  }
  reactions.hasEnded = client.hasLeft = false;
  reactions.toException = () => exchange.fail();
  reactions.toIdleness = () => exchange.giveUp();
  if (hooks.resume || hooks.checkVariables) startPrepared(exchange);
  else exchange.start(served.app, hasListeners(globalThis, "fetch"));
  return exchange.ending.promise;
}
