// `node:dns` for an actor with a link of `wasi:sockets`. It resolves the names that the link allows.
import { withCallback } from "../callbacks.ts";
import local from "../dns.ts";
import { addressesOf, textOf } from "./channel.ts";

function found(name: string, family?: number): { address: string; family: number }[] {
  const all = addressesOf(name).map((address) => ({
    address: textOf(address),
    family: address.tag === "ipv4" ? 4 : 6,
  }));
  const fitting = all.filter((entry) => !family || entry.family === family);
  if (fitting.length === 0) throw Object.assign(new Error(`${name} has no such address`), { code: "ENODATA" });
  return fitting;
}

function lookup(name: string, ...rest: unknown[]): void {
  // A server looks this name up before it listens, also if the link does not list it.
  if (name === "localhost") return local.lookup(name, ...rest);

  const callback = rest.pop() as (error: unknown, ...found: unknown[]) => void;
  const { all, family } = Object(typeof rest[0] === "number" ? { family: rest[0] } : rest[0]);
  withCallback(found)(name, family, (error: unknown, list: ReturnType<typeof found>) => {
    if (error) callback(error);
    else if (all) callback(null, list);
    else callback(null, list[0].address, list[0].family);
  });
}

const [resolve4, resolve6] = [4, 6].map((family) =>
  withCallback((name: string) => found(name, family).map(({ address }) => address)),
);

class Resolver {
  readonly resolve4 = resolve4;
  readonly resolve6 = resolve6;
}

export default { NODATA: "ENODATA", NOTFOUND: "ENOTFOUND", Resolver, lookup, resolve4, resolve6 };
