// The actor in JavaScript for the suite in tests/it/project/reports.rs.
export const charges = {
  charge(card) {
    if (card === "declined") throw card;
    throw new RangeError(`no card ${card}`); // charge fails here
  },
  count(card) {
    throw new RangeError(`no card ${card}`); // count fails here
  },
};

export default {
  async fetch(request) {
    const [path, text] = [new URL(request.url).pathname, await request.text()];
    if (path === "/log") {
      console.debug("detail");
      console.info("routine", text);
      console.warn("unusual");
      console.error("wrong ledger", { order: 7, paid: true });
    }
    if (path === "/print") process.stderr.write(`${text}\n`);
    if (path === "/crash") throw new RangeError(`no card ${text}`); // the request fails here
    if (path === "/wait") {
      const error = await fetch(text, { signal: AbortSignal.timeout(200) }).catch((error) => error);
      if (error.name === "TimeoutError") return new Response("timeout");
    }
    return new Response("done");
  },
};
