#!/usr/bin/env bash
# Copies the example checkout into the current folder. The arguments are weft, the example, and the port of the payment API.
weft=$1 example=$2 port=$3
(cd "$example" && cp -R ./*.* .gitignore .npmrc front migrations orders shipping tests wit "$OLDPWD")
sed -i "s/9797/$port/" app.yaml tests/payments.js

"$weft" secret key new --root-key root.key
