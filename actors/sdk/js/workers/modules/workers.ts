// The module `cloudflare:workers`.
import { hooks } from "../../runtime/hooks.ts";
import { tooEarly } from "../../runtime/stack.ts";

export { env } from "../../runtime/environment.ts";

export function waitUntil(promise: unknown): void {
  if (hooks.isBuilding) throw tooEarly("waitUntil");
  if (!hooks.context) throw new Error("waitUntil works only in the handlers of a Worker, and during a request");
  hooks.context.waitUntil(promise);
}

export class WorkerEntrypoint {
  constructor(
    public ctx: unknown,
    public env: unknown,
  ) {}
}

/** An instance works as an ordinary object. A call of a service binding throws if it would have to pass one. */
export class RpcTarget {}

/** Packages derive classes from these that an app may never use, so only the creation of an instance fails. */
const missing = (name: string) =>
  class {
    constructor() {
      throw new Error(`Weft does not provide ${name} of cloudflare:workers, because actors have no state`);
    }
  };

export const DurableObject = missing("DurableObject");
export const RpcStub = missing("RpcStub");
export const WorkflowEntrypoint = missing("WorkflowEntrypoint");
