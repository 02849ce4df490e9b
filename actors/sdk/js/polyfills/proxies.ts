// Adds `util.types.isProxy`. The language hides whether an object is a proxy, so this module remembers each new one.
import util from "../node/util.ts";
import { define } from "../runtime/hooks.ts";

const proxies = new WeakSet<object>();
const { revocable } = Proxy;

function noted(proxy: object): object {
  proxies.add(proxy);
  return proxy;
}

define(Proxy, "revocable", (target: object, handler: ProxyHandler<object>) => {
  const made = revocable(target, handler);
  noted(made.proxy);
  return made;
});
define(globalThis, "Proxy", new Proxy(Proxy, { construct: (native, args) => noted(Reflect.construct(native, args)) }));

// The package's own function throws, and cannot be replaced.
Object.assign(util, { types: { ...util.types, isProxy: (value: object): boolean => proxies.has(value) } });
