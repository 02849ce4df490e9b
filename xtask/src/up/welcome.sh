#!/bin/sh
# Usage: weft up app.yaml | welcome.sh WEFT DATA
#
# Passes on the output of the host that `cargo xtask up` starts. Once the shop is ready, it starts a console for the host with the data
# folder DATA, and prints both addresses. The console stops when the host has stopped.
set -eu

weft=$1
data=$2

# The host's first line is `ready ADDRESS ...`, unless it has failed or was asked for another output.
IFS= read -r line || exit 0
printf '%s\n' "$line"
case $line in
"ready http://"*) ;;
*) exec cat ;;
esac
shop=${line#ready }
shop=${shop%% *}

# The console takes a free port, so that `weft console` can still use its default.
links=$(mktemp)
"$weft" console --no-open --listen 127.0.0.1:0 --output text --data "$data" </dev/null >"$links" &
console=$!
trap 'kill "$console" 2>/dev/null || true; rm -f "$links"' EXIT
trap exit HUP INT QUIT TERM

tries=300
while [ ! -s "$links" ] && [ "$((tries -= 1))" -gt 0 ] && kill -0 "$console" 2>/dev/null; do
    sleep 0.1
done
link=$(sed -n '1s/.* http/http/p' "$links")

cat >&2 <<TEXT

  Shop:     $shop/
  Console:  ${link:-did not start; run \`$weft console\`}

Try this: press "Fill the shelves" in the shop, order something, and watch the calls in the console.
The console's link signs in one browser. Ctrl-C stops the shop and the console.

TEXT

# The input ends when the host has stopped.
cat
