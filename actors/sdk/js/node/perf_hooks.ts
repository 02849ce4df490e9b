// The clock of `node:perf_hooks`.
export default { performance };
