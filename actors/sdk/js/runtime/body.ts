// Makes bodies decode as the Fetch standard says. The engine throws on bytes that are not UTF-8, keeps a byte order
// mark, and gives a blob no type.
import { define } from "./hooks.ts";

const decoder = new TextDecoder();

for (const { prototype } of [Request, Response]) {
  define(prototype, "text", async function text(this: Body) {
    return decoder.decode(await this.arrayBuffer());
  });
  define(prototype, "json", async function json(this: Body) {
    return JSON.parse(decoder.decode(await this.arrayBuffer()));
  });
  define(prototype, "blob", async function blob(this: Request | Response) {
    return new Blob([await this.arrayBuffer()], { type: this.headers.get("content-type") ?? "" });
  });
}
