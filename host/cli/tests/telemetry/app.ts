// The actor in TypeScript for the suite in tests/it/project/telemetry.rs.
import { metrics, ROOT_CONTEXT, trace } from "@opentelemetry/api";
import * as sql from "@weft/sdk/sql";
import { Hono } from "hono";

// A bundle with top-level `await` must still build.
const tracer = await Promise.resolve(trace.getTracer("items"));
const meter = metrics.getMeter("items");
const [items, price, stock] = [
  meter.createCounter("items"),
  meter.createHistogram("price"),
  meter.createGauge("stock"),
];

const app = new Hono();
app.get("/chain/:id", (c) => {
  const attributes = { item: Number(c.req.param("id")), price: 1.5, is_cached: true, shelf: "north" };
  return tracer.startActiveSpan("load item", { attributes }, async (span) => {
    const [{ name }] = sql.query("SELECT 'typescript' AS name");
    tracer.startSpan("by ids", {}, trace.setSpanContext(ROOT_CONTEXT, span.spanContext())).end();
    items.add(2, { shelf: "north" });
    price.record(1.5);
    stock.record(9);
    const next = await (await fetch(`http://next${c.req.path}`)).text();
    span.end();
    return c.text(`${String(name)} ${next}`);
  });
});

export default app;
