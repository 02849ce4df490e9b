// The interfaces that tools/worker.js defines.

declare module "workers:events/queue@0.1.0" {
  export interface Message {
    queue: string;
    id: string;
    sentMs: number;
    earlierAttempts: number;
    body: string;
  }
  export function deliver(message: Message): void;
}

declare module "workers:events/rpc@0.1.0" {
  export function call(entrypoint: string, method: string, args: string): string;
}
