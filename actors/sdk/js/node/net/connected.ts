// `node:net` for an actor with a link of `wasi:sockets`. An actor cannot listen.
import addresses from "../net.ts";
import { Socket, parsed } from "./socket.ts";

const connect = (...args: unknown[]): Socket => new Socket(parsed(args)[0]).connect(...args);

export default { ...addresses, Socket, Stream: Socket, connect, createConnection: connect };
