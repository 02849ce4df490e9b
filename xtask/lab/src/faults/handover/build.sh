#!/usr/bin/env bash
# Builds two revisions of the example checkout in the current folder. The argument is weft.
weft=$1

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
