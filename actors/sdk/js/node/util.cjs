// The package `util`, with the two classes that it lacks.
module.exports = Object.assign(require("util/util.js"), { TextDecoder, TextEncoder });
