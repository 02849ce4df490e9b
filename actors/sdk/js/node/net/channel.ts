// The streams of one connection of `wasi:sockets`, with or without TLS. A channel owns its handles.
import type { InputStream, OutputStream, Pollable } from "wasi:io/streams@0.2.10";
import { instanceNetwork } from "wasi:sockets/instance-network@0.2.10";
import { resolveAddresses } from "wasi:sockets/ip-name-lookup@0.2.10";
import type { IpAddress, IpSocketAddress } from "wasi:sockets/network@0.2.10";
import { createTcpSocket } from "wasi:sockets/tcp-create-socket@0.2.10";
import { ClientHandshake } from "wasi:tls/types@0.2.0-draft";
import { hooks } from "../../runtime/hooks.ts";
import { backgroundWaits, stopWaiting, waitFor } from "../../runtime/wasi/loop.ts";
import { release } from "../../src/host.ts";

const PIECE_LEN_MAX = 65_536n;

const CODES: Record<string, string | undefined> = {
  "access-denied": "EACCES",
  "connection-refused": "ECONNREFUSED",
  "remote-unreachable": "EHOSTUNREACH",
  timeout: "ETIMEDOUT",
};

type Payload = string | { tag?: string; val?: IoError } | IoError;
type IoError = { toDebugString(): string };

/** Returns the failure of an import, and throws any other error again. */
function payloadOf(error: unknown): Payload {
  if (error instanceof Error && "payload" in error) return error.payload as Payload;
  throw error;
}

const failure = (code: string, message: string): Error => Object.assign(new Error(message), { code });

let network: ReturnType<typeof instanceNetwork> | undefined;

/** Resolves a name that the link allows, or parses an address. */
export function addressesOf(host: string): IpAddress[] {
  try {
    const [stream, found] = [resolveAddresses((network ??= instanceNetwork()), host), [] as IpAddress[]];
    for (let address; (address = stream.resolveNextAddress());) found.push(address);
    release(stream);
    return found;
  } catch (error) {
    const hint = payloadOf(error) === "name-unresolvable" ? "" : ": add it to the `allow` of the link of wasi:sockets";
    throw Object.assign(failure("ENOTFOUND", `getaddrinfo ENOTFOUND ${host}${hint}`), { hostname: host });
  }
}

export const textOf = ({ tag, val }: IpAddress): string =>
  tag === "ipv4"
    ? val.join(".")
    : new URL(`http://[${val.map((part) => part.toString(16)).join(":")}]`).hostname.slice(1, -1);

export class Channel {
  remote: IpAddress | undefined;
  #input!: InputStream;
  #output!: OutputStream;
  #closeOutput?: () => void;
  /** The handles that the streams depend on, the innermost last. */
  #owners: object[] = [];
  #pollables = new Set<Pollable>();
  #isClosed = false;
  /** Counts the handovers to TLS, each of which ends the pending read. */
  #generation = 0;

  /** Waits for a pollable, and drops it. Closing the channel ends the wait. */
  async #ready(pollable: Pollable, isIdle = false): Promise<void> {
    const handle = hooks.handleOf(pollable);
    this.#pollables.add(pollable);
    if (isIdle) backgroundWaits.add(handle);

    await new Promise<void>((resolve) => waitFor(handle, resolve));
    this.#drop(pollable);
  }

  #drop(pollable: Pollable): void {
    if (!this.#pollables.delete(pollable)) return;
    backgroundWaits.delete(hooks.handleOf(pollable));
    stopWaiting(hooks.handleOf(pollable))?.();
    release(pollable);
  }

  #checkOpen(): void {
    if (this.#isClosed) throw failure("ECONNABORTED", "the socket was closed");
  }

  /** Tries each address of `host` in turn. */
  async connect(host: string, port: number): Promise<void> {
    let reason: Payload = "remote-unreachable";
    for (const address of addressesOf(host)) {
      try {
        return await this.#connectTo(address, port);
      } catch (error) {
        // An address that the link denies must not hide why an allowed address has failed.
        if (payloadOf(error) !== "access-denied" || reason === "remote-unreachable") reason = payloadOf(error);
        this.#owners.splice(0).forEach(release);
      }
    }

    const code = CODES[`${reason}`] ?? "ECONNRESET";
    const hint =
      code === "EACCES" ? ": the `allow` of the link of wasi:sockets must list it, and a private address too" : "";
    throw Object.assign(failure(code, `connect ${code} ${host}:${port}${hint}`), {
      syscall: "connect",
      address: host,
      port,
    });
  }

  async #connectTo(address: IpAddress, port: number): Promise<void> {
    const socket = createTcpSocket(address.tag);
    this.#owners.push(socket);
    const remote = { tag: address.tag, val: { address: address.val, port, flowInfo: 0, scopeId: 0 } };
    socket.startConnect((network ??= instanceNetwork()), remote as IpSocketAddress);

    await this.#ready(socket.subscribe());
    this.#checkOpen();
    [this.#input, this.#output] = socket.finishConnect();
    this.#closeOutput = () => socket.shutdown("send");
    this.remote = address;
  }

  /** Replaces the streams with encrypted streams. No write may be pending. */
  async secure(serverName: string): Promise<void> {
    this.#generation++;
    this.#pollables.forEach((pollable) => this.#drop(pollable));
    const handshake = ClientHandshake.finish(new ClientHandshake(serverName, this.#input, this.#output));
    this.#input = this.#output = undefined as never;
    this.#owners.push(handshake);

    await this.#ready(handshake.subscribe());
    this.#checkOpen();
    const outcome = handshake.get()?.val;
    if (outcome?.tag !== "ok")
      throw failure("ERR_TLS_HANDSHAKE", `TLS with ${serverName} failed: ${outcome?.val.toDebugString()}`);

    const [connection, input, output] = outcome.val;
    this.#owners.push(connection);
    [this.#input, this.#output, this.#closeOutput] = [input, output, () => connection.closeOutput()];
  }

  /** Returns the next bytes, `null` at the end, or `undefined` if the channel was closed or secured meanwhile. */
  async read(): Promise<Uint8Array | null | undefined> {
    for (const generation = this.#generation; ;) {
      // Waiting first lets the reader of the previous bytes hand the channel over to TLS.
      await this.#ready(this.#input.subscribe(), true);
      if (this.#isClosed || generation !== this.#generation) return undefined;

      try {
        const piece = this.#input.read(PIECE_LEN_MAX);
        if (piece.length > 0) return piece;
      } catch (error) {
        if (Object(payloadOf(error)).tag === "closed") return null;
        throw failure("ECONNRESET", "read ECONNRESET");
      }
    }
  }

  /** Resolves when the host has passed all bytes on. */
  async write(bytes: Uint8Array): Promise<void> {
    try {
      for (let at = 0, isFlushing = false; ;) {
        this.#checkOpen();
        const room = Number(this.#output.checkWrite());
        if (room === 0) await this.#ready(this.#output.subscribe());
        else if (at < bytes.length) this.#output.write(bytes.subarray(at, (at += room)));
        else if (isFlushing) return;
        else isFlushing = (this.#output.flush(), true);
      }
    } catch (error) {
      payloadOf(error);
      throw failure("EPIPE", "write EPIPE");
    }
  }

  /** Tells the peer that no more bytes follow. */
  end(): void {
    try {
      if (!this.#isClosed) this.#closeOutput?.();
    } catch (error) {
      // The peer has left already.
      payloadOf(error);
    }
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pollables.forEach((pollable) => this.#drop(pollable));
    for (const handle of [this.#input, this.#output, ...this.#owners.splice(0).reverse()]) if (handle) release(handle);
  }
}
