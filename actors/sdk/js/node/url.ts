// Only the classes of the web standard, without Node's legacy functions.
export const { URL, URLSearchParams } = globalThis;
export default { URL, URLSearchParams };
