// The Cache API, with caches that evict each entry at once. Frameworks use it without testing for it, and a miss is always right.
import { define } from "../runtime/hooks.ts";

const cache = {
  match: async (): Promise<undefined> => undefined,
  delete: async (): Promise<boolean> => false,
  // The cancellation of a cloned body ends only when the other body has been read.
  put: async (_: unknown, response: Response): Promise<void> => void response.body?.cancel().catch(() => undefined),
};

define(globalThis, "caches", { default: cache, open: async () => cache, match: cache.match });
