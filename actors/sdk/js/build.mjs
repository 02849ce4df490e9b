// Usage: `node build.mjs ACTOR`. Builds build/ACTOR.wasm from ACTOR/app.js or ACTOR/app.ts and the modules it imports.
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';

const actor = process.argv[2];
const world = `${actor}-actor`;

function run(program, ...args) {
  const { status, error } = spawnSync(program, args, { stdio: 'inherit' });
  if (error) console.error(`failed to run ${program}: ${error.message}`);
  if (status !== 0) process.exit(1);
}

// Works around componentize-js 0.23, which generates no class for a resource without methods. The patch defines the
// missing `Secret` class in the JavaScript realm of the generated bindings.
function withSecrets(source) {
  const store = 'wasmcloud:secrets/store@0.1.0-draft';
  const patch = `import { get as $get } from '${store}';
    $get.constructor('globalThis.import_store_0_1_0_draft$Secret = class {}')();`;
  return source.includes(`from "${store}"`) ? source + patch : source;
}

const read = (file) => (existsSync(file) ? readFileSync(file, 'utf8') : '');
const packages = () => read('package.json') + read('package-lock.json');
if (read('node_modules/.installed') !== packages()) {
  console.error('installing the packages of package.json');
  run('npm', 'install', '--include=dev', '--ignore-scripts', '--no-audit', '--no-fund');
  writeFileSync('node_modules/.installed', packages());
}

// Generate type declarations of the actor's imports, for editors and tsc.
const types = `types/${actor}`;
const changed = (path) => statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? 0;
if (readdirSync('wit', { recursive: true }).some((file) => changed(`wit/${file}`) >= changed(types))) {
  rmSync(types, { recursive: true, force: true });
  run('node_modules/.bin/jco', 'guest-types', 'wit', '-n', world, '-o', types, '--all-features', '--quiet');
}
if (existsSync(`${actor}/tsconfig.json`)) run('node_modules/.bin/tsc', '--project', actor);

const { build } = await import('esbuild');
const { componentize } = await import('@bytecodealliance/componentize-js');
mkdirSync('build', { recursive: true });
// The host resolves imports such as wasi:keyvalue/store, so they are not bundled. It does not provide `node:` modules.
const wit = {
  name: 'wit',
  setup: (esbuild) =>
    esbuild.onResolve({ filter: /^[\w-]+:[\w-]+\// }, ({ path }) => (path.startsWith('node:') ? null : { external: true })),
};
const outfile = `build/${actor}.js`;
try {
  const inject = ['./lib/form-data.js'];
  await build({ entryPoints: [`./${actor}/app`], outfile, bundle: true, format: 'esm', inject, plugins: [wit] });
  const options = { sourceName: `${actor}.js`, witPath: 'wit', worldName: world };
  const { component } = await componentize(withSecrets(read(outfile)), options);
  writeFileSync(`build/${actor}.wasm`, component);
} catch (error) {
  // esbuild has already printed its own errors.
  if (!error.errors) console.error(error.message ?? error);
  process.exit(1);
}
