// The module `cloudflare:node`.
import { Server, respond } from "../../node/http/server.ts";

type Target = number | { port: number } | Server;

function portOf(target: Target): number {
  const port =
    target instanceof Server
      ? (target.listening ? target : target.listen()).address()?.port
      : Number(Object(target).port ?? target);
  if (!port) throw new TypeError("expected a server of node:http, or its port");
  return port;
}

export const handleAsNodeRequest = (target: Target, request: Request): Promise<Response> =>
  respond(request, portOf(target));

export function httpServerHandler(target: Target): { fetch(request: Request): Promise<Response> } {
  const port = portOf(target);
  return { fetch: (request) => respond(request, port) };
}
