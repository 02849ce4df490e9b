// The client of `node:tls`. The host makes the handshake, and always verifies the certificate.
import { type Options, Socket, parsed } from "./socket.ts";

interface TlsOptions extends Options {
  servername?: string;
  socket?: Socket;
}

/** These options cannot have their effect, and ignoring them would change who is trusted. */
const UNSUPPORTED = ["ca", "cert", "crl", "key", "pfx"];

function createSecureContext(options: object = {}): object {
  const refused = UNSUPPORTED.find((name) => Reflect.get(options, name));
  if (refused)
    throw new TypeError(
      `Weft's node:tls does not support the option ${refused}: the host trusts its own authorities, and sends no certificate`,
    );
  return {};
}

class TLSSocket extends Socket {
  readonly encrypted = true;
  authorized = false;
}

function connect(...args: unknown[]): TLSSocket {
  const [options, listener] = parsed<TlsOptions>(args);
  createSecureContext(options);
  const [socket, plain] = [new TLSSocket(options), options.socket];
  if (listener) socket.once("secureConnect", listener);

  if (plain) {
    [socket._channel, socket._host, socket.remotePort] = [plain._channel, plain._host, plain.remotePort];
    socket.once("close", () => plain.destroy());
    plain.once("close", () => socket.destroy());
  }

  return socket._open(options, async (channel) => {
    if (plain) {
      await plain._opened.promise;
      // A client may have just written its request for TLS.
      await new Promise((resolve) => plain.write("", resolve));
      plain._handOver();
    } else await socket._connect(channel, options);

    await channel.secure(options.servername || options.host || socket._host);
    socket.authorized = true;
    return ["connect", "secure", "secureConnect", "ready"];
  });
}

export default { TLSSocket, connect, createSecureContext };
