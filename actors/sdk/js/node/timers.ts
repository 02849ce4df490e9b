// `node:timers` has the global functions.
export default { setTimeout, setInterval, setImmediate, clearTimeout, clearInterval, clearImmediate };
