// Servers look up `localhost` before they listen. The host resolves all other names, when the actor calls `fetch`.

function lookup(name: string, ...rest: unknown[]): void {
  const callback = rest.pop() as (error: Error | null, ...found: unknown[]) => void;
  queueMicrotask(() => {
    if (name !== "localhost") callback(new Error("Weft's node:dns can look up only localhost"));
    else if (Object(rest[0]).all) callback(null, [{ address: "127.0.0.1", family: 4 }]);
    else callback(null, "127.0.0.1", 4);
  });
}

export default { lookup };
