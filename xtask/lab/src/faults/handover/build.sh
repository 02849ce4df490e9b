#!/usr/bin/env bash
# Builds two revisions of the example checkout in the current folder. The arguments are weft, the example, and the port of the mock.
weft=$1 example=$2 port=$3
(cd "$example" && cp -R ./*.* .gitignore .npmrc front migrations orders shipping tests wit "$OLDPWD")
sed -i "s/9797/$port/" app.yaml tests/payments.js

# Weft 0.4 cannot await calls, so its build makes them one after another.
if "$weft" --version | grep -q ' 0\.4\.'; then
  sed -i '1c // @ts-nocheck\nconst call = async (f, ...args) => f(...args); class CallError extends Error {}' front/app.ts
fi

"$weft" build
cp build/shipping.wasm first.wasm
sed -i 's/cents=490/cents=590/' shipping/app.py
"$weft" build

placed='actors:
  front: { placement: { hosts: 2 } }
  orders: { placement: { hosts: 1 } }
  shipping: { placement: { hosts: 1 }'
echo "$placed, component: first.wasm }" >first.yaml
echo "$placed }" >next.yaml
"$weft" secret key new --root-key root.key
