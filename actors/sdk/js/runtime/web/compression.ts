// Passes chunks through the engine's streams for zlib, which are much faster than JavaScript.
//
// The engine's decompression ignores the errors of zlib, and fails only if input is left over when it is closed. This module
// therefore checks the trailer itself.

const ofEngine = { CompressionStream, DecompressionStream };

const ZLIB_HEADER = [0x78, 0x9c];
const GZIP_LEN_MIN = 20;
const ADLER_MODULUS = 65_521;

type Bytes = Uint8Array<ArrayBuffer>;

export interface Zlib {
  /** Passes all output to `emit`, until its end. */
  pump(emit: (bytes: Bytes) => void): Promise<void>;
  write(bytes: Bytes): Promise<void>;
  close(): Promise<void>;
}

function through({ readable, writable }: ReadableWritablePair): Zlib {
  const [reader, writer] = [readable.getReader(), writable.getWriter()];
  return {
    async pump(emit) {
      for (let next; !(next = await reader.read()).done;) emit(next.value);
    },
    write: (bytes) => writer.write(bytes),
    close: () => writer.close(),
  };
}

export const compressor = (format: CompressionFormat): Zlib => through(new ofEngine.CompressionStream(format));

export function decompressor(format: CompressionFormat): Zlib {
  // Raw data has no trailer, so it gets the header and the trailer of the format `deflate`.
  const isRaw = format === "deflate-raw";
  const zlib = through(new ofEngine.DecompressionStream(isRaw ? "deflate" : format));
  if (isRaw) zlib.write(new Uint8Array(ZLIB_HEADER)).catch(() => undefined);
  // Incomplete raw data can swallow that trailer. It also swallows one further byte in this stream, which complete data does not.
  const twin = isRaw ? through(new ofEngine.DecompressionStream(format)) : undefined;
  twin?.pump(() => undefined).catch(() => undefined);
  let [inputLen, outputLen, low, high, last, isChecking] = [0, 0, 1, 0, [] as number[], false];

  /** gzip ends with the length of its content, and deflate ends with the checksum Adler-32. */
  const trailer = () =>
    new Uint8Array(
      format === "gzip" ? Uint32Array.of(outputLen).buffer : Uint8Array.of(high >> 8, high, low >> 8, low).buffer,
    );

  async function isComplete(): Promise<boolean> {
    // The engine has queued all output, and the pump takes one chunk with each promise job.
    for (let seenLen = -1; seenLen !== outputLen; await await undefined) seenLen = outputLen;
    isChecking = true;
    if (twin) await zlib.write(trailer());
    await zlib.close();
    if (!twin) return `${last}` === `${trailer()}` && (format !== "gzip" || inputLen >= GZIP_LEN_MIN);
    await twin.write(Uint8Array.of(0));
    return twin.close().then(
      () => false,
      () => true,
    );
  }

  return {
    pump: (emit) =>
      zlib.pump((bytes) => {
        outputLen += bytes.length;
        for (let at = 0, end = format === "gzip" ? 0 : bytes.length; at < end; at++)
          high = (high + (low = (low + bytes[at]) % ADLER_MODULUS)) % ADLER_MODULUS;
        if (!isChecking) emit(bytes);
      }),
    async write(bytes) {
      [inputLen, last] = [inputLen + bytes.length, [...last, ...bytes.subarray(-4)].slice(-4)];
      await Promise.all([zlib.write(bytes), twin?.write(bytes)]);
    },
    async close() {
      // Servers announce an encoding also for an empty body.
      if (inputLen === 0) await zlib.close();
      else if (!(await isComplete())) throw new TypeError("the compressed data is damaged or incomplete");
    },
  };
}
