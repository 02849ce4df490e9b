#!/bin/sh
# Starts a lattice on this machine: three NATS servers and several hosts, with the shop's actors placed on the hosts, and its
# goods replicated on the servers. WEFT_ROUTE_PORTS has the three ports at which the servers reach each other.
#   lattice.sh WEFT NATS_SERVER HOSTS APP FOLDER
# Started by `cargo xtask up --hosts N`. Ctrl-C or SIGTERM drains the hosts, then stops the servers.
set -eu
weft=$1 server=$2 count=$3 app=$4 folder=$5
first=${WEFT_HTTP_PORT:-8080}
mkdir -p "$folder"
rm -f "$folder"/*.ports

pids=
nats=
stop() {
    trap '' INT TERM
    echo "draining" >&2
    # shellcheck disable=SC2086
    [ -z "$pids" ] || kill -TERM $pids 2>/dev/null || true
    # shellcheck disable=SC2086
    [ -z "$pids" ] || wait $pids 2>/dev/null || true
    # shellcheck disable=SC2086
    [ -z "$nats" ] || kill $nats 2>/dev/null || true
    # shellcheck disable=SC2086
    [ -z "$nats" ] || wait $nats 2>/dev/null || true
}
trap 'stop; exit 0' INT TERM
fail() {
    echo "error: $1" >&2
    stop
    exit 1
}

ports=${WEFT_ROUTE_PORTS:-16222 16223 16224}
routes=
for port in $ports; do routes="$routes \"nats://127.0.0.1:$port\","; done
url=
n=1
for port in $ports; do
    cat >"$folder/nats$n.conf" <<TEXT
server_name: nats$n
listen: "127.0.0.1:-1"
jetstream { store_dir: "$folder/nats$n", sync_interval: always }
cluster { name: default, listen: "127.0.0.1:$port", routes: [$routes] }
TEXT
    "$server" -c "$folder/nats$n.conf" --ports_file_dir "$folder" >"$folder/nats$n.log" 2>&1 &
    last_server=$!
    nats="$nats $last_server"
    # The file is named after the executable, which is the dynamic loader if setup has unpacked the server.
    for _ in $(seq 100); do
        own=$(sed -n 's/.*"nats":\["\([^"]*\)".*/\1/p' "$folder"/*_"$last_server".ports 2>/dev/null || true)
        [ -z "$own" ] || break
        sleep 0.1
    done
    [ -n "$own" ] || fail "nats-server did not start: see $folder/nats$n.log, and set WEFT_ROUTE_PORTS if port $port is in use"
    # Clients learn the other servers from the first one.
    url=${url:-$own}
    n=$((n + 1))
done
echo "NATS at $url" >&2

n=1
while [ "$n" -le "$count" ]; do
    role=
    [ "$n" -ne 1 ] || role=--controller
    # The background job opens the file only once it runs. Until then, the file could be missing, or hold the line of an earlier start.
    : >"$folder/h$n.out"
    # shellcheck disable=SC2086
    "$weft" host --nats "$url" --name "h$n" $role --label "zone=z$n" --data "$folder/h$n" \
        --http "127.0.0.1:$((first + n - 1))" >"$folder/h$n.out" 2>"$folder/h$n.log" &
    pids="$pids $!"
    last=$!
    ready=
    for _ in $(seq 300); do
        ready=$(cat "$folder/h$n.out")
        [ -z "$ready" ] || break
        kill -0 "$last" 2>/dev/null || fail "host h$n ended: $(tail -n 3 "$folder/h$n.log")"
        sleep 0.1
    done
    [ -n "$ready" ] || fail "host h$n did not start: see $folder/h$n.log"
    echo "h$n $ready" >&2
    n=$((n + 1))
done

"$weft" deploy "$app" --set providers.goods.backend=nats --copy --nats "$url" >&2 || fail "the shop could not be deployed"
# The storefront runs on every host, each of the other actors on one.
n=2
for actor in catalog pricing orders images; do
    [ "$count" -lt 2 ] || "$weft" actor place "$actor" --host "h$(((n - 1) % count + 1))" --nats "$url" >&2 ||
        fail "$actor could not be placed"
    n=$((n + 1))
done

# Wait until every host has applied these changes and has no condition.
for _ in $(seq 300); do
    hosts=$("$weft" get hosts --output json --nats "$url") || fail "the hosts do not answer: see $folder"
    applied=$(echo "$hosts" | grep -o '"applied_index": *[0-9]*' | sort -u | wc -l)
    amiss=$(echo "$hosts" | grep -c '"conditions": *[1-9]' || true)
    [ "$applied" -ne 1 ] || [ "$amiss" -ne 0 ] || break
    sleep 0.1
done
[ "$applied" -eq 1 ] && [ "$amiss" -eq 0 ] || "$weft" get conditions --nats "$url" >&2 || true

# The first operation on a new replicated store can time out while the NATS servers set up its stream.
if command -v curl >/dev/null; then
    curl --silent --fail --noproxy '*' --max-time 15 --retry 4 --retry-delay 1 "http://127.0.0.1:$first/api/products" >/dev/null ||
        echo "The shop does not serve its goods yet: see $folder" >&2
fi

cat >&2 <<TEXT

The shop is at http://127.0.0.1:$first/ and at each of the $((count - 1)) ports after it. To try in another terminal:

  curl -X POST http://127.0.0.1:$first/api/seed
  curl http://127.0.0.1:$((first + count - 1))/api/products
  $weft console --nats $url
  $weft get hosts --nats $url
  $weft get actors --nats $url
  $weft actor place catalog --host h1 --nats $url

The goods have a replica on each of three NATS servers. They stay available if you kill one:

  $weft get providers --nats $url
  kill -9 $last_server
  curl http://127.0.0.1:$first/api/products
  $weft get conditions --nats $url

Logs are in $folder. Ctrl-C drains the hosts.
TEXT
# shellcheck disable=SC2086
wait $pids || true
stop
