import * as store from "wasi:blobstore/blobstore@0.2.0-draft";
import { IncomingValue, OutgoingValue } from "wasi:blobstore/types@0.2.0-draft";
import { StoreError } from "./errors.ts";
import { type Data, call, release, toBytes, toText } from "./host.ts";
import type { Link } from "./links.ts";

const INTERFACES = ["wasi:blobstore/blobstore", "wasi:blobstore/container", "wasi:blobstore/types"];
const CHUNK_LEN = 1n << 20n;

type Handle = ReturnType<typeof store.getContainer>;

/** A part of an object, of at least one byte. */
export interface Range {
  offset: number;
  length: number;
}

/** An object that is being written. It becomes visible when it is finished. */
interface Upload {
  write(data: Data): void;
  end(isComplete: boolean): void;
}

/** A set of objects in a blob store. The first `put` creates the container. */
export class Container {
  readonly name: string;
  readonly link: Link | undefined;

  constructor(name: string, link?: Link) {
    this.name = name;
    this.link = link;
  }

  /** Returns `undefined` if the container does not exist and is not created. */
  #call<T>(action: (handle: Handle) => T, creates = false): T | undefined {
    const opened = (): Handle | undefined => {
      try {
        return store.containerExists(this.name) || !creates
          ? store.getContainer(this.name)
          : store.createContainer(this.name);
      } catch (error) {
        // Another invocation may have created the container in the meantime.
        if (store.containerExists(this.name)) return store.getContainer(this.name);
        if (creates) throw error;
        return undefined;
      }
    };
    const run = () => {
      const handle = opened();
      try {
        return handle && action(handle);
      } finally {
        if (handle) release(handle);
      }
    };
    return call(run, this.link, INTERFACES);
  }

  #upload(name: string): Upload {
    return this.#call((handle): Upload => {
      const value = OutgoingValue.newOutgoingValue();
      const stream = value.outgoingValueWriteBody();
      handle.writeData(name, value);
      return {
        write: (data) =>
          call(() => {
            for (let rest = toBytes(data); rest.length > 0; stream.blockingFlush()) {
              const len = Number(stream.checkWrite());
              stream.write(rest.subarray(0, len));
              rest = rest.subarray(len);
            }
          }),
        end(isComplete) {
          release(stream);
          call(() => (isComplete ? OutgoingValue.finish(value) : release(value)));
        },
      };
    }, true)!;
  }

  /** Stores an object. It consists of all the parts if `data` is an array. */
  put(name: string, data: Data | Data[]): void {
    const [parts, upload] = [[data].flat().map(toBytes), this.#upload(name)];
    let isComplete = false;
    try {
      parts.forEach(upload.write);
      isComplete = true;
    } finally {
      upload.end(isComplete);
    }
  }

  /** Stores a stream, such as the body of a request, without holding it in memory. */
  async putStream(name: string, body: ReadableStream<Uint8Array>): Promise<void> {
    const [reader, upload] = [body.getReader(), this.#upload(name)];
    let isComplete = false;
    try {
      for (let part = await reader.read(); !part.done; part = await reader.read()) upload.write(part.value);
      isComplete = true;
    } finally {
      upload.end(isComplete);
    }
  }

  #chunks(name: string, range?: Range): Generator<Uint8Array<ArrayBuffer>, void> | undefined {
    const [first, last] = range ? [range.offset, range.offset + range.length - 1].map(BigInt) : [0n, 2n ** 64n - 1n];
    const stream = this.#call((handle) =>
      handle.hasObject(name) ? IncomingValue.incomingValueConsumeAsync(handle.getData(name, first, last)) : undefined,
    );
    function* read(from: NonNullable<typeof stream>) {
      try {
        for (;;) yield call(() => from.blockingRead(CHUNK_LEN)) as Uint8Array<ArrayBuffer>;
      } catch (error) {
        if (!(error instanceof StoreError && error.code === "closed")) throw error;
      } finally {
        release(from);
      }
    }
    return stream && read(stream);
  }

  /** Returns the bytes of an object, or `undefined` if it does not exist. */
  get(name: string, range?: Range): Uint8Array<ArrayBuffer> | undefined {
    const found = this.#chunks(name, range);
    if (!found) return undefined;
    const chunks = [...found];
    const bytes = new Uint8Array(chunks.reduce((len, chunk) => len + chunk.length, 0));
    chunks.reduce((at, chunk) => (bytes.set(chunk, at), at + chunk.length), 0);
    return bytes;
  }

  getText(name: string): string | undefined {
    const bytes = this.get(name);
    return bytes && toText(bytes);
  }

  /** Like `get`, but returns a stream, which can be the body of a response. */
  getStream(name: string, range?: Range): ReadableStream<Uint8Array> | undefined {
    const chunks = this.#chunks(name, range);
    if (!chunks) return undefined;
    return new ReadableStream({
      pull(controller) {
        const { done, value } = chunks.next();
        return done ? controller.close() : controller.enqueue(value);
      },
      cancel: () => void chunks.return(),
    });
  }

  has(name: string): boolean {
    return this.#call((handle) => handle.hasObject(name)) ?? false;
  }

  /** Returns the length of an object in bytes, or `undefined` if it does not exist. */
  size(name: string): number | undefined {
    return this.#call((handle) => (handle.hasObject(name) ? Number(handle.objectInfo(name).size) : undefined));
  }

  delete(name: string): void {
    this.#call((handle) => handle.deleteObject(name));
  }

  /** Lists the names of all objects, and reads them from the store one page at a time. */
  *names(): Generator<string> {
    const list = this.#call((handle) => handle.listObjects());
    if (!list) return;
    try {
      for (let isLast = false; !isLast;) {
        const page = call(() => list.readStreamObjectNames(1000n), this.link, INTERFACES);
        yield* page[0];
        isLast = page[1];
      }
    } finally {
      release(list);
    }
  }
}

/** Names a container. This does not reach the store, so top-level code can call it. */
export const open = (container = "default", link?: Link): Container => new Container(container, link);
