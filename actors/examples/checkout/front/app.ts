import { CallError, call } from "@weft/sdk/calls";
import * as orders from "app:checkout/orders";
import * as shipping from "app:checkout/shipping";
import { Hono } from "hono";
import * as z from "zod";

const Purchase = z.object({
  // The client chooses the id, so it can repeat a request without paying twice.
  id: z.uuid(),
  product: z.string().regex(/^[\w-]{1,100}$/),
  quantity: z.int().min(1).max(100),
  country: z
    .string()
    .toUpperCase()
    .regex(/^[A-Z]{2}$/),
  tipCents: z.int().min(0).max(10_000).default(0),
  card: z.string().regex(/^[\w-]{1,100}$/),
});
const HTTP_STATUS = { paid: 201, pending: 202, declined: 402 } as const;

const app = new Hono();

app.post("/checkout", async (c) => {
  const purchase = Purchase.safeParse(await c.req.json().catch(() => undefined));
  if (!purchase.success) return c.json({ error: z.prettifyError(purchase.error) }, 400);
  const { id, product, quantity, country, tipCents, card } = purchase.data;

  const [price, offer] = await Promise.all([call(orders.price, product), call(shipping.quote, country, quantity)]);
  const cents = price * quantity + offer.cents + tipCents;

  const status = await call(orders.place, { id, product, quantity, cents, card });
  return c.json({ id, status, cents, days: offer.days }, HTTP_STATUS[status]);
});

app.onError((error, c) => {
  // A service has answered with an `err`, such as "sold out".
  if ("payload" in error) return c.json({ error: error.message }, 409);

  console.error(error);
  return c.json({ error: "send the request again with the same id" }, error instanceof CallError ? 503 : 500);
});

export default app;
