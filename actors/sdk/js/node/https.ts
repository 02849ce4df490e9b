// The client of `node:https`. The module has no server, because the host ends TLS.
import { clientFor } from "./http/client.ts";

export default clientFor("https:");
