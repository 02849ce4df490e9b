// The client of `node:tls`. The host makes the handshake, and always verifies the certificate.
import { type Options, Socket, parsed } from "./socket.ts";

interface TlsOptions extends Options {
  servername?: string;
  socket?: Socket;
  checkServerIdentity?(name: string, certificate: object): Error | undefined;
}

/** These options cannot have their effect, and ignoring them would change who is trusted. */
const UNSUPPORTED = ["ca", "cert", "crl", "key", "pfx"];

function createSecureContext(options: object = {}): object {
  const refused = UNSUPPORTED.find((name) => Reflect.get(options, name));
  if (refused)
    throw new TypeError(
      `Weft's node:tls does not support the option ${refused}: the host trusts its own authorities, and sends no certificate`,
    );
  if (Reflect.get(options, "minVersion") === "TLSv1.3")
    throw new TypeError("Weft's node:tls cannot require TLS 1.3: the host accepts the versions 1.2 and 1.3");
  return {};
}

/** The name that the host has verified, for each stand-in of a certificate. */
const verifiedNames = new WeakMap<object, string>();

/** The host does not pass certificates on, so a check of their fields must fail. */
function certificateFor(name: string): object {
  const get = (_: object, field: string | symbol): never => {
    throw new TypeError(`Weft's node:tls cannot read ${String(field)} of a certificate, which only the host verifies`);
  };
  const certificate = new Proxy({}, { get });
  verifiedNames.set(certificate, name);
  return certificate;
}

const checkServerIdentity = (name: string, certificate: object): Error | undefined =>
  verifiedNames.get(certificate) === name ? undefined : new Error(`the certificate was not verified for ${name}`);

class TLSSocket extends Socket {
  readonly encrypted = true;
  authorized = false;
  _certificate: object = {};

  getPeerCertificate(): object {
    return this._certificate;
  }

  isSessionReused(): boolean {
    return false;
  }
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

    const name = options.servername || options.host || socket._host;
    await channel.secure(name);
    socket._certificate = certificateFor(name);
    const refusal = options.checkServerIdentity?.(name, socket._certificate);
    if (refusal) throw refusal;

    socket.authorized = true;
    return ["connect", "secure", "secureConnect", "ready"];
  });
}

export default { TLSSocket, checkServerIdentity, connect, createSecureContext };
