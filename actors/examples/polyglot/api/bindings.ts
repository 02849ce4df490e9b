// Bindings for the parts of wasi:http and wasi:keyvalue that this example uses. AssemblyScript has no generator of bindings.
//
// In the canonical ABI, a string or a list is passed as an address and a length. A result with more than one field is written
// to an address that the caller passes last. Its first byte is the case of an `option`, a `result` or a variant.
// Nothing is freed or dropped, because the host resets the instance after each request. Do not set `limits.reuse`.

@external('wasi:http/types@0.2.10', '[method]incoming-request.method')
declare function methodOf(request: i32, returned: usize): void;
@external('wasi:http/types@0.2.10', '[method]incoming-request.path-with-query')
declare function pathOf(request: i32, returned: usize): void;
@external('wasi:http/types@0.2.10', '[method]incoming-request.consume')
declare function consume(request: i32, returned: usize): void;
@external('wasi:http/types@0.2.10', '[method]incoming-body.stream')
declare function streamOf(body: i32, returned: usize): void;
@external('wasi:http/types@0.2.10', '[constructor]fields')
declare function newFields(): i32;
@external('wasi:http/types@0.2.10', '[method]fields.append')
declare function append(fields: i32, name: ArrayBuffer, nameLen: i32, value: ArrayBuffer, len: i32, returned: usize): void;
@external('wasi:http/types@0.2.10', '[constructor]outgoing-response')
declare function newResponse(fields: i32): i32;
@external('wasi:http/types@0.2.10', '[method]outgoing-response.set-status-code')
declare function setStatus(response: i32, status: i32): i32;
@external('wasi:http/types@0.2.10', '[method]outgoing-response.body')
declare function bodyOf(response: i32, returned: usize): void;
// The last six parameters belong to the error case.
@external('wasi:http/types@0.2.10', '[static]response-outparam.set')
declare function send(to: i32, isError: bool, response: i32, a: i32, b: i64, c: i32, d: i32, e: i32, f: i32): void;
@external('wasi:http/types@0.2.10', '[method]outgoing-body.write')
declare function writerOf(body: i32, returned: usize): void;
@external('wasi:http/types@0.2.10', '[static]outgoing-body.finish')
declare function finish(body: i32, hasTrailers: bool, trailers: i32, returned: usize): void;
@external('wasi:io/streams@0.2.10', '[method]input-stream.blocking-read')
declare function read(stream: i32, lenMax: i64, returned: usize): void;
@external('wasi:io/streams@0.2.10', '[method]output-stream.blocking-write-and-flush')
declare function write(stream: i32, data: usize, len: i32, returned: usize): void;
@external('wasi:io/streams@0.2.10', '[resource-drop]output-stream')
declare function dropWriter(stream: i32): void;
@external('wasi:keyvalue/store@0.2.0-draft', 'open')
declare function openBucket(name: ArrayBuffer, len: i32, returned: usize): void;
@external('wasi:keyvalue/store@0.2.0-draft', '[method]bucket.get')
declare function getKey(bucket: i32, key: ArrayBuffer, len: i32, returned: usize): void;
@external('wasi:keyvalue/store@0.2.0-draft', '[method]bucket.set')
declare function setKey(bucket: i32, key: ArrayBuffer, keyLen: i32, value: ArrayBuffer, len: i32, returned: usize): void;

/** The place for the result of an import. */
export const returned = memory.data(64, 8);
/** The cases of `method`, without the last one, which has a string. */
const METHODS: StaticArray<string> = ['GET', 'HEAD', 'POST', 'PUT', 'DELETE', 'CONNECT', 'OPTIONS', 'TRACE', 'PATCH'];
const STREAM_CLOSED = 1;
/** The most bytes that `write` accepts. */
const WRITE_LEN_MAX = 4096;

function caseAt(offset: i32): i32 {
  return load<u8>(returned + offset);
}

function wordAt(offset: i32): i32 {
  return load<i32>(returned + offset);
}

/** The handle in a `result`. An error ends the invocation, and the client gets status 500. */
function ok(): i32 {
  assert(caseAt(0) == 0);
  return wordAt(4);
}

export function textAt(offset: i32): string {
  return String.UTF8.decodeUnsafe(wordAt(offset), wordAt(offset + 4));
}

export function bytesOf(text: string): ArrayBuffer {
  return String.UTF8.encode(text, false, String.UTF8.ErrorMode.REPLACE);
}

/** The host calls this to allocate the strings and lists that it passes in. */
export function cabi_realloc(old: usize, oldLen: usize, align: usize, len: usize): usize {
  return old ? heap.realloc(old, len) : heap.alloc(len);
}

/** Replaces `abort`, which would otherwise be an import. */
export function trap(message: usize, file: usize, line: u32, column: u32): void {
  unreachable();
}

export class Request {
  constructor(private handle: i32) {}

  method(): string {
    methodOf(this.handle, returned);
    return caseAt(0) < METHODS.length ? METHODS[caseAt(0)] : textAt(4);
  }

  /** The path, without the query. */
  path(): string {
    pathOf(this.handle, returned);
    const target = caseAt(0) ? textAt(4) : '/';
    const end = target.indexOf('?');
    return end < 0 ? target : target.substring(0, end);
  }

  /** The body, or null if it is incomplete, longer than `lenMax` bytes or not UTF-8. */
  text(lenMax: i32): string | null {
    consume(this.handle, returned);
    streamOf(ok(), returned);
    const stream = ok();
    const bytes = heap.alloc(lenMax + 1);
    for (let len = 0; len <= lenMax; len += wordAt(8)) {
      read(stream, lenMax + 1 - len, returned);
      if (caseAt(0)) {
        // The decoder does not report errors, but an invalid text changes when it is encoded again.
        const text = String.UTF8.decodeUnsafe(bytes, len);
        const again = bytesOf(text);
        const isValid = again.byteLength == len && !memory.compare(changetype<usize>(again), bytes, len);
        return isValid && caseAt(4) == STREAM_CLOSED ? text : null;
      }
      memory.copy(bytes + len, wordAt(4), wordAt(8));
    }
    return null;
  }
}

export function respond(to: i32, status: i32, text: string): void {
  const fields = newFields();
  const name = bytesOf('content-type');
  const type = bytesOf('text/plain; charset=utf-8');
  append(fields, name, name.byteLength, type, type.byteLength, returned);
  const response = newResponse(fields);
  setStatus(response, status);
  bodyOf(response, returned);
  const body = ok();
  send(to, false, response, 0, 0, 0, 0, 0, 0);
  writerOf(body, returned);
  const stream = ok();
  const bytes = bytesOf(text);
  for (let at = 0; at < bytes.byteLength; at += WRITE_LEN_MAX) {
    write(stream, changetype<usize>(bytes) + at, min(WRITE_LEN_MAX, bytes.byteLength - at), returned);
  }
  dropWriter(stream);
  finish(body, false, 0, returned);
}

export class Bucket {
  private handle: i32;

  constructor(name: string) {
    const bytes = bytesOf(name);
    openBucket(bytes, bytes.byteLength, returned);
    this.handle = ok();
  }

  get(key: string): string | null {
    const bytes = bytesOf(key);
    getKey(this.handle, bytes, bytes.byteLength, returned);
    ok();
    return caseAt(4) ? textAt(8) : null;
  }

  set(key: string, value: string): void {
    const keyBytes = bytesOf(key);
    const bytes = bytesOf(value);
    setKey(this.handle, keyBytes, keyBytes.byteLength, bytes, bytes.byteLength, returned);
    ok();
  }
}
