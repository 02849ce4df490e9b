// Builds a component from a JavaScript file: node build.mjs app.js WIT-FOLDER WORLD OUTPUT
//
// `cargo xtask actors` runs it in a folder that has this package's dependencies. It uses the library instead of
// the `jco` command, which can't read a WIT folder with several packages.

import { readFile, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import { componentize } from '@bytecodealliance/componentize-js';
import { _addPreopen } from '@bytecodealliance/preview2-shim/filesystem';

const [source, wit, worldName, output] = process.argv.slice(2);
const witPath = resolve(wit);
// componentize-js parses the WIT in a Wasm module, which can read only the folders that it is given.
_addPreopen(witPath, witPath);
const { component } = await componentize(await readFile(source, 'utf8'), {
  sourceName: 'app.js',
  witPath,
  worldName,
});
await writeFile(output, component);
