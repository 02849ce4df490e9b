#!/usr/bin/env bash
# Builds the example checkout in the current folder, with an overlay for each deploy of the drill. The argument is weft.
weft=$1

# The example outlasts a payment API that fails, and answers 202. This shop waits for the payment, and insists on it.
sed -i 's/from_secs(4)/from_secs(25)/' orders/src/payment.rs
sed -i 's/pending: 202/pending: 502/' front/app.ts
"$weft" build
cp target/wasm32-wasip2/release/orders.wasm orders.wasm

sed -i 's/SELECT cents FROM products/SELECT cents - discount FROM products/' orders/src/main.rs
"$weft" build

orders='actors: { orders: { component: orders.wasm'
echo "$orders } }" >first.yaml
echo "$orders, config: { greeting: hello } } }" >healthy.yaml
echo "$orders, limits: { concurrency: 1, queue: 1 } } }" >small.yaml
echo 'version: with-discounts' >missing-column.yaml
echo "$orders } }
routes: [{ actor: front, path: /, rateLimit: { requests: 5, per: 1m } }]" >rate-limit.yaml
