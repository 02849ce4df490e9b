// Writes the values that Workers pass to each other as text: messages of queues, and the arguments and results of calls.
import { parse, stringifyAsync } from "devalue";

type Parts = [RequestInit & ResponseInit & { url: string }, ArrayBuffer | null];

const ERRORS: Record<string, ErrorConstructor | undefined> = {
  EvalError,
  RangeError,
  ReferenceError,
  SyntaxError,
  TypeError,
  URIError,
};

const bodyOf = (message: Request | Response) => message.body && message.arrayBuffer();

/** A stream is read to its end, because a call between actors carries only plain values. */
const REDUCERS = {
  Error: (value: Error) => value instanceof Error && [value.name, value.message],
  Headers: (value: Headers) => value instanceof Headers && [...value],
  Request: (value: Request) =>
    value instanceof Request && [{ url: value.url, method: value.method, headers: value.headers }, bodyOf(value)],
  Response: (value: Response) =>
    value instanceof Response && [
      { status: value.status, statusText: value.statusText, headers: value.headers },
      bodyOf(value),
    ],
  Stream: (value: ReadableStream) => value instanceof ReadableStream && [new Response(value).arrayBuffer()],
};

const REVIVERS = {
  Error: ([name, message]: string[]) =>
    Object.defineProperty(new (ERRORS[name] ?? Error)(message), "name", { value: name }),
  Headers: (pairs: [string, string][]) => new Headers(pairs),
  Request: ([init, body]: Parts) => new Request(init.url, { ...init, body }),
  Response: ([init, body]: Parts) => new Response(body, init),
  Stream: ([bytes]: [ArrayBuffer]) => new Response(bytes).body,
};

export async function encode(value: unknown): Promise<string> {
  try {
    return await stringifyAsync(value, REDUCERS);
  } catch (error) {
    if ((error as Error).name !== "DevalueError") throw error;
    throw new DOMException(
      `Weft passes only plain data between Workers, and no functions or stubs: ${(error as Error).message}`,
      "DataCloneError",
    );
  }
}

export const decode = (text: string): unknown => parse(text, REVIVERS);
