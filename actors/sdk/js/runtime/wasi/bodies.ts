// The bodies of `wasi:http`. Each object owns its handles, and drops them when its body ends.
import { checkClient } from "./client.ts";
import { byteAt, free, handleIn, place, placed, takeBytes, takeText, wasi, wordAt } from "./core.ts";
import { stopWaiting, waitFor } from "./loop.ts";

/** The most bytes that one read asks for. */
const PIECE_LEN_MAX = 1n << 20n;
/** The tag of the `stream-error` that means the end of a stream. */
const CLOSED = 1;

/** Describes and drops the `stream-error` at `at`. Returns `undefined` if the stream has only ended. */
function takeFailure(at: number): TypeError | undefined {
  if (byteAt(at) === CLOSED) return undefined;
  const error = wordAt(at + 4);
  const text = wasi.error$toDebugString(error);
  const cause = new Error(takeText(text));
  free(text);
  wasi.drop$error(error);
  return new TypeError("the body was broken off", { cause });
}

const whenReady = (pollable: number) => new Promise<void>((resolve) => waitFor(pollable, resolve));

/** Drops a pollable. A task that waits for it continues, and finds its body closed. */
function dropPollable(pollable: number): void {
  stopWaiting(pollable)?.();
  wasi.drop$pollable(pollable);
}

/** The body of a request that the actor has received, or of a response that it has fetched. */
export class IncomingBody {
  /** Returns the `content-length` of its message, if that has one. */
  announced: () => string | null;
  /** Called once, when the body has ended in any way. */
  onClose?: () => void;
  #open: (() => number) | undefined;
  #body = 0;
  #stream = 0;
  #pollable = 0;
  #isClosed = false;
  #failure: { reason: unknown } | undefined;

  /** Takes the handle of a body, or a function that gets that handle when the body is first read. */
  constructor(body: number | (() => number), announced: () => string | null) {
    this.announced = announced;
    if (typeof body === "number") this.#body = body;
    else this.#open = body;
  }

  /** The handle of its stream, or 0 if the body has ended. Throws if the body has failed. */
  stream(): number {
    if (this.#failure) throw this.#failure.reason;
    if (this.#stream === 0 && !this.#isClosed) {
      this.#body ||= this.#open?.() ?? 0;
      this.#stream = handleIn(wasi.incomingBody$stream(this.#body));
    }
    return this.#stream;
  }

  /** Waits until its open stream has bytes, or has ended. */
  ready(): Promise<void> {
    return whenReady((this.#pollable ||= wasi.inputStream$subscribe(this.#stream)));
  }

  /** Returns the next piece, or `undefined` at the end. */
  async read(): Promise<Uint8Array<ArrayBuffer> | undefined> {
    while (this.stream() !== 0) {
      const result = wasi.inputStream$read(this.#stream, PIECE_LEN_MAX);
      const piece = byteAt(result) === 0 ? takeBytes(result + 4) : undefined;
      if (!piece) this.end(takeFailure(result + 4));
      free(result);
      if (piece?.length) return piece;
      if (piece) await this.ready();
    }
    return undefined;
  }

  /** Makes all further reads throw `reason`, unless the body has ended already. */
  abort(reason: unknown): void {
    if (!this.#isClosed) this.#failure = { reason };
    this.end();
  }

  end(failure?: Error): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (failure) this.#failure = { reason: failure };
    if (this.#pollable !== 0) dropPollable(this.#pollable);
    if (this.#stream !== 0) wasi.drop$inputStream(this.#stream);
    if (this.#body !== 0) wasi.drop$incomingBody(this.#body);
    this.#stream = 0;
    this.onClose?.();
  }
}

/** The body of a request or a response that the actor sends. */
export class OutgoingBody {
  /** Whether it accepts bytes. It closes when it ends, and when its receiver has left. */
  declare isOpen: boolean;
  declare body: number;
  declare stream: number;
  declare pollable: number;
  /** Called if the body closes before it is complete. */
  declare onAbort: (() => void) | undefined;

  constructor(body: number) {
    this.isOpen = true;
    this.onAbort = undefined;
    this.pollable = 0;
    this.body = body;
    this.stream = handleIn(wasi.outgoingBody$write(body));
  }

  /** Frees the result of an operation. If that has failed, the body is dropped, and the reason is thrown if there is one. */
  check(result: number, failureAt: number): void {
    if (byteAt(result) === 0) return free(result);
    const failure = takeFailure(result + failureAt);
    free(result);
    checkClient();
    this.abort();
    if (failure) throw failure;
  }

  /** The number of bytes that it accepts now. */
  room(): number {
    if (!this.isOpen) return 0;
    const result = wasi.outputStream$checkWrite(this.stream);
    // No host allows 4 GiB, so the lower half of the number is enough.
    const room = wordAt(result + 8);
    this.check(result, 8);
    return this.isOpen ? room : 0;
  }

  ready(): Promise<void> {
    return whenReady((this.pollable ||= wasi.outputStream$subscribe(this.stream)));
  }

  /** Writes the bytes that `place` has last copied. */
  writePlaced(): void {
    this.check(wasi.outputStream$write(this.stream, placed.at, placed.len), 4);
  }

  /** Writes all of `bytes` if that needs no wait, and returns whether it did. */
  tryWrite(bytes: Uint8Array): boolean {
    if (bytes.length === 0) return true;
    if (this.room() < bytes.length) return false;
    place(bytes);
    this.writePlaced();
    return true;
  }

  /** Returns early if the body closes. */
  async write(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length && this.isOpen;) {
      const room = this.room();
      if (room > 0) {
        place(bytes.subarray(at, (at += room)));
        this.writePlaced();
      } else if (this.isOpen) await this.ready();
    }
  }

  /**
   * Passes on all of `source` without creating objects. Returns early if this body closes. It does not use `splice`, because
   * a recording has the order of reads only.
   */
  async copyFrom(source: IncomingBody): Promise<void> {
    this.onAbort = () => source.end();
    while (this.isOpen && source.stream() !== 0) {
      const room = this.room();
      if (room === 0) {
        if (this.isOpen) await this.ready();
        continue;
      }
      const result = wasi.inputStream$read(source.stream(), BigInt(room));
      const [hasEnded, start, len] = [byteAt(result) !== 0, wordAt(result + 4), wordAt(result + 8)];
      if (hasEnded) source.end(takeFailure(result + 4));
      free(result);
      if (hasEnded) continue;
      if (len === 0) await source.ready();
      else {
        const written = wasi.outputStream$write(this.stream, start, len);
        free(start);
        this.check(written, 4);
      }
    }
    source.end();
  }

  /** Returns `false` if the body has closed before. */
  dropStream(): boolean {
    if (!this.isOpen) return false;
    this.isOpen = false;
    if (this.pollable !== 0) dropPollable(this.pollable);
    wasi.drop$outputStream(this.stream);
    return true;
  }

  /** Ends the body as complete. The host reports a body that lacks some of its announced length. */
  finish(): void {
    if (this.dropStream()) free(wasi.outgoingBody$finish(this.body, 0, 0));
  }

  /** Ends the body so that its receiver knows that it is incomplete. */
  abort(): void {
    if (!this.dropStream()) return;
    wasi.drop$outgoingBody(this.body);
    this.onAbort?.();
  }
}
