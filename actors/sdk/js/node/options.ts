// Names the options of Node.js and of its packages that have no effect in an actor.

const warned = new Set<string>();

/** Logs one warning for each of `names` that is set in `options`. Zero, `false` and `Infinity` ask for nothing. */
export function warnOfIgnored(owner: string, options: unknown, names: string, reason: string): void {
  if (!options) return;

  for (const name of names.split(" ")) {
    const value = Object(options)[name];
    const key = `${owner} ${name}`;
    if (!value || value === Infinity || warned.has(key)) continue;

    warned.add(key);
    console.warn(`warning: ${owner} ignores the option ${name}, because ${reason}`);
  }
}

/** Throws if one of `names` is set. Without such an option, a program would get other data, or reach other servers. */
export function refuse(owner: string, options: unknown, names: string, reason: string): void {
  const set = options && names.split(" ").find((name) => Object(options)[name]);
  if (set) throw new TypeError(`${owner} cannot use the option ${set}, because ${reason}`);
}

const REFUSED = "blockList localAddress localPort lookup onread pskCallback";
const OF_TCP = "family hints";
const OF_TLS = "ALPNProtocols ciphers ecdhCurve maxVersion requestOCSP secureOptions secureProtocol sigalgs";

/** Refuses or names the options with which a client would choose how it connects. */
export function checkConnection(owner: string, options: { rejectUnauthorized?: boolean } | undefined): void {
  refuse(owner, options, REFUSED, "the host opens the connections");
  warnOfIgnored(owner, options, `${OF_TCP} ${OF_TLS}`, "the host opens the connections");

  const unverified = { rejectUnauthorized: options?.rejectUnauthorized === false };
  warnOfIgnored(owner, unverified, "rejectUnauthorized", "the host verifies every certificate");
}
