// A mock of the payment API. It declines the card `declined`. It charges the card `slow`, but answers only a repetition.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

/** @type {Map<unknown, number>} The cents of each charge, by its idempotency key. */
export const charges = new Map();

export const server = createServer(async (request, response) => {
  if (request.headers.authorization !== "Bearer test-key") return response.writeHead(401).end();
  const { cents, card } = await json(request).catch(() => ({}));
  if (!card || card === "declined") return response.writeHead(402).end();

  const key = request.headers["idempotency-key"];
  const isRepeated = charges.has(key);
  if (!isRepeated) charges.set(key, cents);
  if (isRepeated || card !== "slow") response.writeHead(201).end();
}).listen(9797, "127.0.0.1");
