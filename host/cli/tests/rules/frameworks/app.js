// The actor in JavaScript for tests/it/project/streams.rs.
import { SpanStatusCode, trace } from "@opentelemetry/api";
import * as blobs from "@weft/sdk/blobs";
import { Hono } from "hono";

const pause = () => new Promise((resolve) => setTimeout(resolve, 20));

async function* answer() {
  try {
    for (; ; await pause()) yield "token\n";
  } finally {
    await pause();
    console.log("the usage is stored");
  }
}

export default new Hono()
  .get("/stream", () => new Response(answer()))
  .get("/mark", (c) => {
    trace.getActiveSpan().setStatus({ code: SpanStatusCode.ERROR });
    return c.text("sorry");
  })
  .put("/upload", async (c) => {
    await blobs.open("files").putStream("upload", c.req.raw.body);
    return c.text(`${blobs.open("files").size("upload")}`);
  })
  .post("/echo", async (c) => new Response((await c.req.parseBody()).file.stream()))
  .post("/store", async (c) => {
    await blobs.open("files").putStream("file", (await c.req.parseBody()).file.stream());
    return new Response(blobs.open("files").getStream("file"));
  });
