#!/usr/bin/env bash
# Builds the example checkout in the current folder, with an overlay for each deploy of the drill. The arguments are those of copy.sh.
weft=$1 port=$3

# The example outlasts a payment API that fails, and answers 202. This shop waits for the payment, and insists on it.
sed -i 's/from_secs(4)/from_secs(25)/' orders/src/payment.rs
sed -i 's/pending: 202/pending: 502/' front/app.ts

# It also has a bug that one card triggers, a setting that makes it slow, and a page for each of three views.
sed -i 's/^        store(&order)?;/assert_ne!(order.card, "cursed");\n&/' orders/src/main.rs
sed -i 's/^        let cents = /if weft_sdk::config::get("slow").is_ok_and(|slow| slow.is_some()) { std::thread::sleep(Duration::from_millis(600)); }\n&/' orders/src/main.rs
sed -i 's|get(show))|&.route("/orders/receipts", get(\|\| read("receipts"))).route("/orders/invoices", get(\|\| read("invoices"))).route("/orders/report", get(\|\| read("report")))|' orders/src/main.rs
cat >>orders/src/main.rs <<'END'
async fn read(view: &str) -> Result<String> {
    Ok(sql::query_one(&format!("SELECT text FROM {view}"), ())?)
}
END
cat >migrations/0002_views.sql <<'END'
CREATE VIEW receipts AS SELECT 'none'::text AS text;
CREATE VIEW invoices AS SELECT 'none'::text AS text;
CREATE VIEW report AS SELECT 'none'::text AS text FROM pg_sleep(1);
END
sed -i 's/secret:payment-key/file:payment-key/' app.yaml
echo 'schedules: [{ actor: orders, name: invoices, every: "*/20 * * * * *", call: GET /orders/invoices }]' >>app.yaml
"$weft" build
cp target/wasm32-wasip2/release/orders.wasm orders.wasm

sed -i 's/SELECT cents FROM products/SELECT cents - discount FROM products/' orders/src/main.rs
"$weft" build

orders='actors: { orders: { component: orders.wasm'
with_front() { echo "$orders } }
routes: [{ actor: front, path: /, $1 }, { actor: orders, path: /orders }]"; }
echo "$orders } }" >first.yaml
echo "$orders, config: { greeting: hi } } }" >second.yaml
echo "$orders, config: { greeting: hello } } }" >healthy.yaml
echo "$orders, config: { slow: 'yes' } } }" >slow.yaml
echo "$orders, limits: { concurrency: 1, queue: 1 } } }" >small.yaml
echo 'version: with-discounts' >missing-column.yaml
with_front 'rateLimit: { requests: 5, per: 1m }' >rate-limit.yaml
with_front "jwt: { issuer: shop, audience: shop, jwks: 'http://127.0.0.1:$port/keys' }" >locked.yaml
with_front 'jwt: none' >unlocked.yaml
