#!/usr/bin/env bash
# Copies the example checkout into the current folder. The arguments are weft, the example, and the port of the payment API.
weft=$1 example=$2 port=$3
(cd "$example" && cp -R ./*.* .gitignore .npmrc front migrations orders shipping tests wit "$OLDPWD")
sed -i "s/9797/$port/" app.yaml tests/payments.js

# Weft 0.4 cannot await calls, so its build makes them one after another. It also has no start-up.
if "$weft" --version | grep -q ' 0\.4\.'; then
  sed -i '1c // @ts-nocheck\nconst call = async (f, ...args) => f(...args); class CallError extends Error {}' front/app.ts
  sed -i 's/serve!(start: || /serve!(/' orders/src/main.rs
fi

"$weft" secret key new --root-key root.key
