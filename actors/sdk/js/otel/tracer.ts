// The tracer that `@opentelemetry/api` uses unless the app registers a provider.
import { runWith } from "../node/async_hooks.ts";
import { hooks } from "../runtime/hooks.ts";
import type { Attributes, SpanData, Time } from "../runtime/wasi/telemetry.ts";
import { activate, now, outerContext, sendSpan } from "../runtime/wasi/telemetry.ts";
import { type Context, SPAN, manager, registered, root, storage } from "./context.ts";

type TimeInput = Time | number | Date;

interface Link {
  context: { traceId: string; spanId: string };
}

interface Options {
  kind?: number;
  root?: boolean;
  attributes?: Attributes;
  links?: Link[];
  startTime?: TimeInput;
}

/** The positions in WIT of the API's kinds: internal, server, client, producer and consumer. */
const KINDS = [4, 1, 0, 2, 3];
const [STATUS_OK, STATUS_ERROR] = [1, 2];
const SAMPLED = 1;

const isOff = (): boolean => hooks.isBuilding && !hooks.isWarming;
const isTime = (value: unknown): value is TimeInput =>
  typeof value === "number" || value instanceof Date || Array.isArray(value);

function timeOf(input: TimeInput | undefined): Time {
  if (input == null) return isOff() ? [0, 0] : now();
  if (Array.isArray(input)) return input;
  // A small number is a result of `performance.now()`.
  const ms = +input < 1e11 ? Date.now() - performance.now() + +input : +input;
  return [Math.floor(ms / 1000), Math.floor((ms % 1000) * 1e6)];
}

/** Returns eight digits. The engine formats a number quickly only if it is below 2^31. */
const randomHalf = (): string => ((0x10000000 + Math.random() * 0x70000000) | 0).toString(16);

/** The span under which the host puts its next spans. It is `undefined` while that is not known. */
let told: Span | undefined;

/** The latest spans whose contexts the app has read, by their ids, because it may name such a span as a parent. */
const exposed = new Map<string, Span>();
const EXPOSED_MAX = 256;

class Span implements SpanData {
  declare id: string;
  declare parentId: string;
  declare kind: number;
  declare name: string;
  declare start: Time;
  declare attributes: Attributes;
  declare events: SpanData["events"];
  declare links: SpanData["links"];
  declare error: string | undefined;
  declare ended: Time | undefined;
  declare parent: Span | undefined;
  declare isKnownToHost: boolean;
  declare isOk: boolean;

  constructor(name: string, options: Options | undefined, parent: Span | undefined) {
    this.id = hooks.isBuilding ? "0000000000000001" : randomHalf() + randomHalf();
    this.parent = parent;
    this.parentId = parent === undefined || parent === invocation ? "" : parent.id;
    this.kind = KINDS[options?.kind ?? 0] ?? KINDS[0];
    this.name = `${name}`;
    this.start = timeOf(options?.startTime);
    this.attributes = { ...options?.attributes };
    this.events = this.links = this.error = this.ended = undefined;
    this.isKnownToHost = this.isOk = false;
    if (options?.links) this.addLinks(options.links);
  }

  spanContext(): object {
    if (exposed.set(this.id, this).size > EXPOSED_MAX) exposed.delete(exposed.keys().next().value as string);
    return { traceId: isOff() ? "0".repeat(32) : outerContext().traceId, spanId: this.id, traceFlags: SAMPLED };
  }

  setAttribute(key: string, value: unknown): this {
    this.attributes[key] = value;
    return this;
  }

  setAttributes(attributes: Attributes): this {
    Object.assign(this.attributes, attributes);
    return this;
  }

  addEvent(name: string, given?: Attributes | TimeInput, time?: TimeInput): this {
    const attributes = isTime(given) ? undefined : { ...given };
    (this.events ??= []).push({ name: `${name}`, time: timeOf(isTime(given) ? given : time), attributes });
    return this;
  }

  addLink({ context }: Link): this {
    (this.links ??= []).push({ traceId: `${context.traceId}`, spanId: `${context.spanId}` });
    return this;
  }

  addLinks(links: Link[]): this {
    for (const link of links) this.addLink(link);
    return this;
  }

  setStatus({ code, message }: { code: number; message?: string }): this {
    this.isOk ||= code === STATUS_OK;
    if (this.isOk) this.error = undefined;
    else if (code === STATUS_ERROR) this.error = `${message ?? ""}`;
    return this;
  }

  updateName(name: string): this {
    this.name = `${name}`;
    return this;
  }

  recordException(thrown: unknown, time?: TimeInput): void {
    const { code, name, message = thrown, stack } = Object(thrown);
    const described = { "exception.type": code ?? name, "exception.message": message, "exception.stacktrace": stack };
    this.addEvent("exception", described, time);
  }

  isRecording(): boolean {
    return this.ended === undefined && !isOff();
  }

  end(time?: TimeInput): void {
    if (this.ended !== undefined) return;
    this.ended = timeOf(time);
    if (isOff()) return;
    if (this.parentId && !this.parent?.isKnownToHost) this.parent?.tell();
    this.isKnownToHost = true;
    if (told === this) told = undefined;
    sendSpan(this);
  }

  /** Makes this span the parent of the host's next spans. The host must know a parent before its child. */
  tell(): void {
    if (this.parentId && !this.parent?.isKnownToHost) this.parent?.tell();
    this.isKnownToHost = true;
    told = this as Span;
    activate(this.id);
  }
}

/** Stands for the host's span of the running invocation, which takes attributes, events and links from the app. */
class InvocationSpan extends Span {
  #sent(): this {
    if (!isOff()) sendSpan({ ...this, id: outerContext().spanId, ended: this.start });
    [this.attributes, this.events, this.links, this.error, this.isOk] = [{}, undefined, undefined, undefined, false];
    return this;
  }

  spanContext(): object {
    return isOff() ? super.spanContext() : { ...outerContext(), traceFlags: SAMPLED };
  }

  setAttribute(key: string, value: unknown): this {
    return super.setAttribute(key, value).#sent();
  }

  setAttributes(attributes: Attributes): this {
    return super.setAttributes(attributes).#sent();
  }

  addEvent(name: string, given?: Attributes | TimeInput, time?: TimeInput): this {
    return super.addEvent(name, given, time).#sent();
  }

  addLink(link: Link): this {
    return super.addLink(link).#sent();
  }

  setStatus(status: { code: number; message?: string }): this {
    return super.setStatus(status).#sent();
  }

  end(): void {}

  tell(): void {
    told = this as Span;
    activate(outerContext().spanId);
  }
}

const invocation: Span = new InvocationSpan("", undefined, undefined);
root.value = told = invocation;

const contexts = () => registered()?.context ?? manager;

/** The ids that `trace.setSpanContext` or a propagator has put into `context`. */
function idsIn(context: Context): Link["context"] | undefined {
  const span = context.getValue(SPAN) as { spanContext?: () => Link["context"] } | undefined;
  return span instanceof Span || isOff() ? undefined : span?.spanContext?.();
}

function spanIn(context: Context): Span {
  const span = context.getValue(SPAN);
  if (span instanceof Span) return span;
  const ids = idsIn(context);
  return (ids && ids.traceId === outerContext().traceId && exposed.get(ids.spanId)) || invocation;
}

/** A span always belongs to the invocation's trace, so a parent outside the invocation becomes a link. */
function begin(name: string, options: Options | undefined, context: Context): Span {
  if (options?.root) return new Span(name, options, invocation);
  const span = new Span(name, options, spanIn(context));
  const ids = span.parent === invocation ? idsIn(context) : undefined;
  return ids && ids.spanId !== outerContext().spanId ? span.addLink({ context: ids }) : span;
}

export const tracer = {
  startSpan: (name: string, options?: Options, context: Context = contexts().active()): Span =>
    begin(name, options, context),

  startActiveSpan(name: string, second: unknown, third?: unknown, fourth?: unknown): unknown {
    const action = (fourth ?? third ?? second) as (span: Span) => unknown;
    const options = (third || fourth ? second : undefined) as Options | undefined;
    const used = contexts();
    const context = (fourth ? (third as Context | undefined) : undefined) ?? used.active();
    const span = begin(name, options, context);
    const inner = context.setValue(SPAN, span);
    return used === manager ? runWith(storage, inner, action, span) : used.with(inner, action, undefined, span);
  },
};

const isWithin = (span: Span | undefined, outer: Span): boolean =>
  span !== undefined && (span === outer || isWithin(span.parent, outer));

hooks.tracing = {
  active: () => spanIn(contexts().active()),
  tell(spans = [spanIn(contexts().active())]) {
    // Queries that go to the host together have one parent.
    let [span] = spans as Span[];
    for (const other of spans as Span[]) while (span.parent && !isWithin(other, span)) span = span.parent;
    if (span !== told && !hooks.isBuilding) span.tell();
  },
};

hooks.warmers.push(() => {
  const outer = tracer.startActiveSpan("outer", { attributes: { text: "a" } }, (span: Span) => {
    tracer.startSpan("inner").setAttribute("number", 1).end();
    return span;
  });
  (outer as Span).end();
  told = invocation;
});
