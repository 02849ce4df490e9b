# Writes the declarations of the interfaces that the SDK imports, for tsc.
set -e
folder=node_modules/.wit
rm -rf $folder && mkdir -p $folder/wit/deps
for name in blobstore cli clocks config-rc1 filesystem http io keyvalue random sockets tls wasmcloud-bus-2 wasmcloud-messaging \
    wasmcloud-secrets weft-awaited weft-calls weft-keyvalue weft-passwords weft-sql weft-sql-batch weft-sql-errors; do
    sed 's/0\.2\.12/0.2.10/g' ../../wit/deps/$name.wit >$folder/wit/deps/$name.wit
done
imports=$(sed -n 's/^  "\(w[a-z]*:[^"]*@[^"]*\)",$/import \1;/p' js/tools/world.js)
echo "package weft:sdk; world all { $imports import weft:awaited/awaited-calls@0.1.0; import weft:sql-errors/server-errors@0.1.0; }" >$folder/wit/all.wit
jco guest-types $folder/wit --out-dir $folder/types --all-features --quiet
