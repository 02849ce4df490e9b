// The globals that the build adds to the engine for actors that use them.

declare const process: { env: Record<string, string | undefined> };
declare const Buffer: typeof import("buffer/index.js").Buffer;
type Buffer = import("buffer/index.js").Buffer;
