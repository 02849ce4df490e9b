# templates.sh LANGUAGE WEFT: prints a name and milliseconds for each step.
set -euo pipefail
folder=$(mktemp -d)
trap 'jobs -p | xargs -r kill -CONT; jobs -p | xargs -r kill; wait; tail -n 20 "$folder/log" >&2; rm -rf "$folder"' EXIT
export PATH="${2%/*}:$PATH" WEFT_CACHE_DIR="$folder/cache"
unset WEFT_NATS WEFT_SERVER WEFT_DATA
cd "$folder"
touch log

now() { date +%s%3N; }
served() { grep '^serving ' ../log | tail -n 1; }
# Waits for the next build whose answer has the text $2, and prints the time since $began as $1.
builds=0
answers() {
    while sleep 0.02; do
        if grep -q 'waiting for a change' ../log || ! kill -0 $!; then exit 1; fi
        count=$(grep -c '^serving ' ../log || true)
        ((count > builds)) || continue
        builds=$count
        if curl -fs --noproxy '*' "$(served | cut -d ' ' -f 2)/world" | grep -q "$2"; then break; fi
    done
    echo "$1 $(($(now) - began))"
}

# `call` makes the handler pass a secret to the second actor.
case $1 in
rust)
    source=api/src/main.rs
    call='/let text =/c let word = weft_sdk::secrets::get("word")?; let text = app::shop::short_codes::greet(&format!("{path} {word:?}"))?;'
    ;;
js | ts)
    source=api/app.$1
    call='1a import { greet } from "app:shop/short-codes"; import * as secrets from "@weft/sdk/secrets";
        /const text =/c const text = greet(path + secrets.get("word"));'
    ;;
python)
    source=api/app.py
    call='1a from weft_sdk import secrets; from wit_world.imports import short_codes
        s/text = .*/text = short_codes.greet(path + secrets.get("word"))/'
    ;;
esac

began=$(now)
weft new shop --lang "$1" --with key-value,sql >>log
cd shop
weft dev --http 127.0.0.1:0 >>../log 2>&1 &
answers first 'Hello from /world'
[[ $(weft kv list shop) == /world && $(weft sql shop 'select path from visits') == */world ]]

for round in 1 2 3; do
    sleep 1
    began=$(now)
    sed -i "s/Hello[0-9]*/Hello$round/" "$source"
    answers save "Hello$round"
    served | sed -E 's/.*\(([0-9]+) ms.*/swap \1/'
done

began=$(now)
# So that all of this is one change.
kill -STOP $!
weft wit add wasmcloud:secrets >>../log
weft add short-codes --called-by api >>../log
echo WORD=sesame >.env
sed -i '/^  api:/a \    secrets: { word: secret:word }' app.yaml
sed -i "$call" "$source"
kill -CONT $!
answers add 'short-codes greets /world.*sesame'

if [[ $1 == js || $1 == ts ]]; then
    sed -i "/new Hono()/a app.post('/upload', async (c) => c.body(await ((await c.req.formData()).get('file') as File).arrayBuffer()));" "$source"
    [[ $1 == ts ]] || sed -i 's/ as File//' "$source"
    printf 'Hi\n\377\000' >../sent.bin
    weft test -- sh -c 'curl -sf -F file=@../sent.bin "$WEFT_URL/upload" | cmp - ../sent.bin' >>../log 2>&1
fi

weft test >>../log 2>&1
weft test 2>&1 | tee -a ../log | sed -nE 's/.*ready after ([0-9]+) ms.*/test \1/p'
