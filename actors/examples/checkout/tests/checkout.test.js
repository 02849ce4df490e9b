import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { charges, server } from "./payments.js";

const url = process.env.WEFT_URL ?? assert.fail("run the tests with `weft test`");
after(() => server.close().closeAllConnections());

async function buy(changes, signal) {
  const purchase = { id: crypto.randomUUID(), product: "lamp", quantity: 1, country: "de", card: "visa", ...changes };
  const response = await fetch(`${url}/checkout`, { method: "POST", body: JSON.stringify(purchase), signal });
  return { code: response.status, ...(await response.json()) };
}

const statusOf = async (id) => (await (await fetch(`${url}/orders/${id}`)).json()).status;

test("a purchase pays for its items, its parcels and its tip, and can be repeated", async () => {
  const first = await buy({ quantity: 6, tipCents: 50 });
  assert.deepEqual([first.code, charges.get(first.id)], [201, 6 * 1999 + 2 * 490 + 50]);
  assert.deepEqual(await buy({ id: first.id, quantity: 6, tipCents: 50 }), first);
  assert.deepEqual(await buy({ id: first.id }), { code: 409, error: "another order has this id" });
});

test("a rejected purchase is not charged", async () => {
  const before = charges.size;
  assert.equal((await buy({ tipCents: -1 })).code, 400);
  assert.deepEqual(await buy({ country: "AQ" }), { code: 409, error: "we do not ship to AQ" });
  assert.deepEqual(await buy({ product: "sofa" }), { code: 409, error: "no such product" });
  assert.equal(charges.size, before);
});

test("a declined card returns its items, and concurrent purchases sell exactly the stock", async () => {
  assert.equal((await buy({ product: "loom", quantity: 3, card: "declined" })).code, 402);
  const all = await Promise.all(Array.from({ length: 5 }, () => buy({ product: "loom" })));
  assert.deepEqual(all.map(({ code }) => code).sort(), [201, 201, 201, 409, 409]);
});

test("a client that leaves during the payment gets its order", { timeout: 120_000 }, async ({ signal }) => {
  const id = crypto.randomUUID();
  const client = new AbortController();
  const purchase = buy({ id, card: "slow" }, client.signal);
  while (!charges.has(id)) await setTimeout(10, undefined, { signal });
  client.abort();
  await assert.rejects(purchase);

  while ((await statusOf(id)) !== "paid") await setTimeout(100, undefined, { signal });
  assert.equal(charges.get(id), 1999 + 490);
});
