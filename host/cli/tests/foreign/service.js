// Streams a greeting, by WASI 0.3.
/* global wit */
import types from "wasi:http/types@0.3.0";

async function* greeting() {
  for (const word of ["Hello, ", "WASI!"]) {
    yield Uint8Array.from(word, (letter) => letter.charCodeAt(0));
  }
}

export const handler = {
  async handle() {
    const trailers = wit.Future.from({ tag: "ok", val: null }, wit.Future.RESULT_OPTION_OTHER_ERROR_CODE);
    const [response] = types.Response.new(new types.Fields(), greeting(), trailers.readable);
    return response;
  },
};
