"""The actor in Python for the suite in tests/it/project/telemetry.rs."""

import flask
from opentelemetry import metrics, trace

from weft_sdk import sql

app = flask.Flask(__name__)
tracer, meter = trace.get_tracer("items"), metrics.get_meter("items")
items, price, stock = meter.create_counter("items"), meter.create_histogram("price"), meter.create_gauge("stock")


@app.get("/chain/<int:id>")
def chain(id: int) -> str:
    with tracer.start_as_current_span("load item", attributes={"item": id, "price": 1.5, "is_cached": True}) as span:
        span.set_attribute("shelf", "north")
        parent = trace.set_span_in_context(trace.NonRecordingSpan(span.get_span_context()))
        tracer.start_span("by ids", parent).end()
        items.add(2, {"shelf": "north"})
        price.record(1.5)
        stock.set(9)
        return str(sql.query("SELECT 'python' AS name")[0]["name"])
