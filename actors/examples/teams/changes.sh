#!/usr/bin/env bash
# Takes copies of both projects through each change of their interface, while requests arrive at each URL.
# usage: changes.sh HOST URL...    HOST is the name of the host that runs the payments.
set -euo pipefail
host=${1:?usage: changes.sh HOST URL...}
urls=("${@:2}")
example=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -f "$work/running"; wait; rm -rf "$work"' EXIT
cp -R "$example/payments" "$example/booking" "$work"
cd "$work"

quietly() { "$@" >log 2>&1 || { cat log; return 1; }; }
deploy() { quietly weft deploy "$1/app.yaml"; }

# edit_payments WIT RUST: applies these sed scripts to the original files, and builds the actor.
edit_payments() {
    sed -e "$1" "$example/payments/wit/charges.wit" >payments/wit/charges.wit
    sed -e "$2" "$example/payments/src/lib.rs" >payments/src/lib.rs
    quietly weft build -f payments/app.yaml
}

# edit_booking TYPESCRIPT: takes over the interface of the payments, applies this sed script, and builds the actor.
edit_booking() {
    quietly weft wit add payments/wit/charges.wit -f booking/app.yaml
    sed -e "$1" "$example/booking/api/app.ts" >booking/api/app.ts
    quietly weft build -f booking/app.yaml
}

is_refused() {
    local before
    before=$(weft history "$1")
    if weft deploy "$1/app.yaml" >log 2>&1 || ! grep -q 'charges@' log || [ "$before" != "$(weft history "$1")" ]; then
        cat log
        echo "the deploy of $1 should have been refused"
        return 1
    fi
}

# compatible TITLE FIRST WIT RUST TYPESCRIPT: FIRST is the app that must go first, or `either`.
compatible() {
    edit_payments "s/@1.0.0/@1.1.0/; $3" "$4"
    edit_booking "$5"
    for order in "payments booking" "booking payments"; do
        read -r first second <<<"$order"
        if [ "$2" = "$second" ]; then
            is_refused "$first"
            echo "$1, $first first: refused"
            continue
        fi
        deploy "$first"
        deploy "$second"
        quietly weft rollback "$second"
        quietly weft rollback "$first"
        echo "$1, $first first: deployed and rolled back"
    done
}

# incompatible TITLE WIT RUST
incompatible() {
    edit_payments "$2" "$3"
    is_refused payments
    echo "$1: refused"
}

quietly weft wit add wasi:http -f booking/app.yaml
edit_payments '' ''
edit_booking ''
deploy payments
quietly weft actor place payments/charges --host "$host"
deploy booking

touch running
for url in "${urls[@]}"; do
    while [ -e running ]; do
        curl --silent --max-time 30 --rate 50/s "$url/[1-50]" || echo "no answer from $url"
    done >>answers &
done

compatible "an optional field" either 's/method: method/&, note: option<string>/' '' 's/"card"/&, note: "late"/'
compatible "an optional field in the result" either 's/state: state/&, id: option<u64>/' 's/payer, state/&, id: Some(7)/' ''
compatible "an optional parameter" either 's/order: order/&, key: option<string>/' \
    's/order: Order/&, _key: Option<String>/' 's/"card" }/&, "first try"/'
compatible "another order of fields and cases" either \
    's/card, cash/cash, card/; s/cents: u32, method: method/method: method, cents: u32/' '' ''
compatible "a renamed parameter" either 's/payee/merchant/' '' ''
compatible "a case of an argument" payments 's/card, cash/voucher, &/' '' ''
compatible "a case of the result" booking 's/paid, declined/pending, &/' '' ''
compatible "a function" payments 's/charge: func/ping: func(); &/' 's/fn charge/fn ping() {} &/' \
    's/{ charge }/{ charge, ping }/; s/const receipt/ping(); &/'

incompatible "a required field" 's/method: method/&, note: string/' ''
incompatible "a renamed field" 's/cents/amount/' 's/cents/amount/g'
incompatible "a wider number" 's/u32/u64/' ''
incompatible "a removed case" 's/card, cash/card/' ''
incompatible "a renamed function" 's/charge:/bill:/' 's/fn charge/fn bill/'
incompatible "moved parameters" 's/payer: string, payee/payee: string, payer/' 's/payer: String, payee/payee: String, payer/'
incompatible "only the next major version" 's/@1.0.0/@2.0.0/' ''

rm running
wait
grep -vx 'guest paid 9900' answers >failures || true
head failures
echo "$(wc -l <answers) requests, and $(wc -l <failures) failed"
[ -s answers ] && [ ! -s failures ]
