// Usage: `node node.js BUNDLE PORT`. Serves a Hono app with Hono's own adapter for Node.
import { serve } from "@hono/node-server";

const { default: app } = await import(process.argv[2]);
serve({ fetch: app.fetch, hostname: "127.0.0.1", port: Number(process.argv[3]) });
