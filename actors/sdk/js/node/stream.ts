// The package readable-stream, with the conversions from and to the streams of the web, which it lacks.
import type { ReadableOptions, WritableOptions } from "node:stream";
import streams from "readable-stream";

const { Duplex, Readable, Stream, Writable, finished } = streams;

function readableFromWeb(source: ReadableStream, options?: ReadableOptions): streams.Readable {
  const reader = source.getReader();
  return new Readable({
    ...options,
    read() {
      reader.read().then(
        ({ done, value }) => this.push(done ? null : value),
        (error) => this.destroy(error),
      );
    },
    destroy: (error, done) =>
      void reader
        .cancel(error)
        .catch(() => undefined)
        .then(() => done(error)),
  });
}

function readableToWeb(source: streams.Readable): ReadableStream {
  let isCancelled = false;
  return new ReadableStream({
    start(to) {
      finished(source, { writable: false }, (error) => isCancelled || (error ? to.error(error) : to.close()));
      source.pause().on("data", (chunk) => {
        if (isCancelled) return;
        source.pause();
        to.enqueue(chunk instanceof Uint8Array && !source.readableObjectMode ? new Uint8Array(chunk) : chunk);
      });
    },
    pull: () => void source.resume(),
    cancel: (reason) => void ((isCancelled = true), source.destroy(reason)),
  });
}

function writableFromWeb(target: WritableStream, options?: WritableOptions): streams.Writable {
  const writer = target.getWriter();
  return new Writable({
    ...options,
    write: (chunk, _, done) => void writer.write(chunk).then(() => done(), done),
    final: (done) => void writer.close().then(() => done(), done),
    destroy: (error, done) => void writer.abort(error).then(() => done(error), done),
  });
}

function writableToWeb(target: streams.Writable): WritableStream {
  const settled = (start: (done: (error?: Error | null) => void) => void) =>
    new Promise<void>((resolve, reject) => start((error) => (error ? reject(error) : resolve())));
  return new WritableStream({
    start: (to) => void finished(target, { readable: false }, (error) => error && to.error(error)),
    write: (chunk) => settled((done) => target.write(chunk, done)),
    close: () => settled((done) => target.end(done)),
    abort: (reason) => void target.destroy(reason),
  });
}

Object.assign(Readable, { fromWeb: readableFromWeb, toWeb: readableToWeb });
Object.assign(Writable, { fromWeb: writableFromWeb, toWeb: writableToWeb });
Object.assign(Duplex, {
  fromWeb: ({ readable, writable }: ReadableWritablePair, options?: object) =>
    // @ts-expect-error The types of Node.js omit that a pair of its own streams is accepted too.
    Duplex.from({ readable: readableFromWeb(readable, options), writable: writableFromWeb(writable, options) }),
  toWeb: (both: streams.Duplex) => ({ readable: readableToWeb(both), writable: writableToWeb(both) }),
});

// The package exports the class `Readable`, but Node's module is the class `Stream`.
export default Stream;
