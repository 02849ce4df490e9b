// `MessageChannel`, within one invocation.
import { Event, EventTarget, addHandlerAttribute, dispatch, eventClass } from "./events.ts";
import { INTERNAL, STATE, expose, requireArguments } from "./idl.ts";

const MessageEvent = eventClass("MessageEvent", {
  data: null,
  origin: "",
  lastEventId: "",
  source: null,
  ports: Object.freeze([]),
});

class MessagePort extends EventTarget {
  /** `waiting` has the messages that arrive before the port is started. */
  declare [STATE]: { peer?: MessagePort; waiting?: Event[]; isClosed?: boolean };

  constructor(key: never) {
    if (key !== INTERNAL) throw new TypeError("only a MessageChannel can create a MessagePort");
    super();
    this[STATE] = { waiting: [] };
  }

  postMessage(message: unknown, options?: Transferable[] | StructuredSerializeOptions): void {
    requireArguments(arguments.length, 1, "postMessage");
    const all = (Array.isArray(options) ? options : options?.transfer) ?? [];
    const ports: unknown[] = all.filter((item) => item instanceof MessagePort);
    const data = structuredClone(message, { transfer: all.filter((item) => !ports.includes(item)) });
    const { peer, isClosed } = this[STATE];
    if (peer && !isClosed) deliver(peer, new MessageEvent("message", { data, ports }));
  }

  start(): void {
    const { waiting = [] } = this[STATE];
    this[STATE].waiting = undefined;
    for (const event of waiting) deliver(this, event);
  }

  close(): void {
    this[STATE].isClosed = true;
  }
}

function deliver(port: MessagePort, event: Event): void {
  if (port[STATE].waiting) port[STATE].waiting.push(event);
  else setTimeout(() => port[STATE].isClosed || dispatch(port, event, true));
}

class MessageChannel {
  readonly #ports = [new MessagePort(INTERNAL), new MessagePort(INTERNAL)];

  constructor() {
    this.#ports.forEach((port, at) => (port[STATE].peer = this.#ports[1 - at]));
  }
  get port1(): MessagePort {
    return this.#ports[0];
  }
  get port2(): MessagePort {
    return this.#ports[1];
  }
}

addHandlerAttribute(MessagePort.prototype, "message", (port) => port.start());
addHandlerAttribute(MessagePort.prototype, "messageerror");
expose("MessagePort", MessagePort);
expose("MessageChannel", MessageChannel);
