// The package readable-stream exports the class `Readable`, but Node's module is the class `Stream`.
const streams = require("readable-stream");

module.exports = streams.Stream;
