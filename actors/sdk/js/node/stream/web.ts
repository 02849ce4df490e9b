// `node:stream/web` has the global classes.
const names = Object.getOwnPropertyNames(globalThis).filter((name) => /Stream|QueuingStrategy$/.test(name));

export default Object.fromEntries(names.map((name) => [name, Reflect.get(globalThis, name)]));
