// `node:console` is the global `console`.
export default console;
