# Checks the examples Conduit, checkout and teams, and the scripts of two benchmarks. The copies find this folder's packages.
set -e
trap 'rm -rf .apps' EXIT
rm -rf .apps && mkdir -p .apps/node_modules/@weft .apps/wit
ln -s ../../../js .apps/node_modules/@weft/sdk
for part in api db mailer tests web package.json; do cp -r ../examples/conduit/$part .apps/; done
cp ../../xtask/bench/web/*.js .apps/tests/
cp -r ../../xtask/bench/workloads/api .apps/workloads && cp ../../xtask/bench/workloads/node.js .apps/tests/
grep -v wasi:http ../examples/conduit/wit/actors.wit >.apps/wit/actors.wit
jco guest-types .apps/wit --world-name api-actor --out-dir .apps/node_modules/types --quiet
mkdir .apps/booking .apps/payments && cp ../examples/teams/booking/api/app.ts .apps/booking/
sed 's/@1.0.0//; s/export/import/' ../examples/teams/payments/wit/charges.wit >.apps/payments/payments.wit
jco guest-types .apps/payments --out-dir .apps/node_modules/types --quiet
# The build of checkout checks its types.
mkdir .apps/checkout && cp -r ../examples/checkout/front ../examples/checkout/tests .apps/checkout/
eslint .apps
prettier --check --log-level warn .apps
flags="--strict --noEmit --checkJs --skipLibCheck --allowImportingTsExtensions --target es2022 --module preserve"
tsc --ignoreConfig --types node $flags --lib esnext,dom,dom.iterable node_modules/.wit/types/wit.d.ts .apps/node_modules/types/*.d.ts .apps/*/app.?s
