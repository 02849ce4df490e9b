// Builds a component from a JavaScript file: node build.mjs app.js WIT-FOLDER WORLD OUTPUT
//
// `cargo xtask actors` runs it in a folder that has this package's dependencies. It uses the library instead of
// the `jco` command, which can't read a WIT folder with several packages.

import { readFile, writeFile } from 'node:fs/promises';
import { componentize } from '@bytecodealliance/componentize-js';

const [source, witPath, worldName, output] = process.argv.slice(2);
const { component } = await componentize(await readFile(source, 'utf8'), {
  sourceName: 'app.js',
  witPath,
  worldName,
});
await writeFile(output, component);
