// `node:http`. Its server gets the actor's requests, and its client calls `fetch`.
import { METHODS, STATUS_CODES, maxHeaderSize } from "unenv/node/internal/http/constants";
import { ClientRequest, clientFor } from "./http/client.ts";
import { IncomingMessage } from "./http/incoming.ts";
import { OutgoingMessage, validateHeaderName, validateHeaderValue } from "./http/outgoing.ts";
import { Server, ServerResponse } from "./http/server.ts";

export default {
  ...{ METHODS, STATUS_CODES, maxHeaderSize, validateHeaderName, validateHeaderValue },
  ...{ ClientRequest, IncomingMessage, OutgoingMessage, Server, ServerResponse },
  ...clientFor("http:"),
  createServer: (...args: unknown[]): Server => new Server(...args),
};
