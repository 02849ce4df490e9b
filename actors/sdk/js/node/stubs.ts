// Stands in for the members of Node's modules that Weft lacks. A stub throws when it is called or converted to a value.

type Members = Record<string, unknown>;

function stubOf(module: string, name: string): unknown {
  function missing(): never {
    const needsLink =
      /^(net|tls)$/.test(module) && /^(connect|createConnection|Socket|createSecureContext)$/.test(name);
    const message = needsLink
      ? `${name} of node:${module} needs the link \`wasi:sockets: { allow: ["tcp://HOST:PORT"] }\` in the manifest of the build`
      : `Weft does not provide ${name} of node:${module}`;
    throw Object.assign(new Error(message), {
      code: "ERR_METHOD_NOT_IMPLEMENTED",
    });
  }
  return Object.assign(missing, { [Symbol.toPrimitive]: missing, toJSON: missing });
}

export const memberOf = (module: string, members: Members, name: string): unknown =>
  name in members ? members[name] : stubOf(module, name);

export function withStubs(module: string, members: Members, names: string[]): Members {
  for (const name of names) members[name] = memberOf(module, members, name);
  return members;
}
