#!/bin/bash
# Makes the folder of a release beside this file, from its `app.yaml`: `single` is the data folder of a host by itself, `h1` and
# `h2` are those of a controller and its follower. What is in `components` belongs into the folder `artifacts` of each.
# `v1` to `v3` are those of three controllers that vote, if the release has a replicated control store.
# `answers.json` is what commands told of `single`; the other files are of the release's own documents. Only the last release
# keeps `commands.bash`, `metrics.md`, `openapi.json` and `wire.md`, because they describe programs and no data.
#
# If the folder contains `work.yaml`, the script also needs `resilient.wasm` in GUESTS, and also makes these fixtures:
# - `work` is the data folder of a single host with jobs, a key that expires and a scheduled backup.
# - `backups` contains a backup of each provider of `single`, and `lattice.tar` is an export of its control store.
# - `lattice-init` is the output of `weft lattice init`. Its certificates expire after two years, and its authority after 20 years.
#
# If the folder contains `replicated.yaml`, the script also makes these fixtures, which need Weft 0.4 or later:
# - `identities` contains the id and the epoch of each store of `single` and `h1`.
# - `replicated` contains a backup of each provider of `replicated.yaml`, whose data was on the lattice's NATS server.
# - `recorded` contains the sealed recordings (format 2) of a single host, and its root key. They replay on `components`.
#
# If the folder contains `ordered.yaml`, the script also needs `messenger.wasm` in GUESTS, openssl, and Pebble in PEBBLE. It then also makes
# these fixtures, which need Weft 0.5 or later:
# - `ordered` is the data folder of a controller with an ordered subscription, and `jetstream` has its stream, in which five messages wait.
# - `server` and `member` are the data folders of two joined machines at 127.0.5.1. Their logins expire, and are renewed when they start.
# - `https` is the data folder of a single host with a certificate for shop.example.com, which lasts 20 years. `https.pem` is its root.
#
# If the folder contains `expiring.yaml`, the script also needs `backend.wasm` in GUESTS, redis-server in REDIS_SERVER, and s3s-fs in S3_SERVER.
# It then also makes these fixtures, which need Weft 0.6 or later:
# - `expiring` is the data folder of a controller, and `buckets` has its keys on NATS, with two lasting markers and two reminders.
# - `backed` is the data folder of a single host with a provider whose backend is an actor.
# - `lattice-backup` contains a backup of a joined lattice at 127.0.6.1, and its recovery key.
#
#   COMMIT=73a01f6 WEFT=.../weft NATS_SERVER=.../nats-server GUESTS=.../target/guests ./make.sh
#
# WEFT is built from that commit. The components in GUESTS must contain no paths of the machine; those of an earlier release will
# do. The keys and the secret in the folders are of this use only.
set -euo pipefail
cd "$(dirname "$0")/$COMMIT"
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
rm -rf components
cp app.yaml "$GUESTS"/{kv,sql,blob,secret,caller,callee}.wasm "$work"
url=nats://127.0.0.1:42220

# start NAME COMMAND...: a host, with its process in $pid and where it serves in $http
start() {
  local name=$1; shift
  "$WEFT" "$@" --data "$work/$name" --http 127.0.0.1:0 --output json >"$work/$name.json" 2>"$work/$name.log" &
  pid=$!
  until [ -s "$work/$name.json" ]; do sleep 0.1; done
  http=$(sed 's/.*"http":"\([^"]*\)".*/\1/' "$work/$name.json")
}
fill_values_and_objects() {
  curl -sSf -X PUT --data-binary 'a value' "$http/values/bucket/key"
  curl -sSf -X POST "$http/objects/container?container=c"
  curl -sSf -X PUT --data-binary 'an object' "$http/objects/object?container=c&name=o"
}
fill() {
  fill_values_and_objects
  for sql in 'CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT)' "INSERT INTO t VALUES (1, 'a row')"; do
    curl -sSf --data-binary "{\"sql\":\"$sql\",\"params\":[]}" "$http/tables/execute"
  done
}
# tell NAME COMMAND...: what each command tells of a host, as one JSON object
tell() {
  local name=$1 separator='{'; shift
  for command; do
    printf '%s\n"%s": ' "$separator" "$command"
    # shellcheck disable=SC2086  # A command has several words.
    "$WEFT" $command --data "$work/$name" --output json
    separator=,
  done
  echo '}'
}
# stop NAME PID: ends the host, and deletes its previous fixture and the files that each build creates again
stop() {
  kill "$2"; wait "$2"
  rm -rf "$1" "$work/$1/aot" "$work/$1"/*.sock "$work/$1/lock" "$work/$1"/lattice/nats.{lock,pid}
}
# keep NAME PID: ends the host, and keeps its folder; its components are stored once for all folders
keep() {
  stop "$1" "$2"
  mkdir -p components
  mv "$work/$1"/artifacts/*.wasm components
  cp -r "$work/$1" "$1"
}
# identities NAME: records the identities of a host's stores, which only the headers of their backups show
identities() {
  [ -e replicated.yaml ] || return 0
  mkdir -p identities
  local provider separator='{'
  for provider in values tables objects; do
    "$WEFT" provider backup "kept/$provider" --to "$work/$1-$provider.tar" --data "$work/$1" >&2
    printf '%s\n"%s": ' "$separator" "$provider"
    tar -xOf "$work/$1-$provider.tar" weft-backup.json | grep -o '{"id":[0-9]*,"epoch":[0-9]*}' | tr -d '\n'
    separator=,
  done >"identities/$1.json"
  printf '\n}\n' >>"identities/$1.json"
}
# page PATH...: a document of the release, from the first of these paths that the release contains
page() {
  for path; do git show "$COMMIT:$path" 2>/dev/null && return; done
  echo "$COMMIT contains none of these files: $*" >&2
  return 1
}
# machine NAME COMMAND...: a member of a joined lattice, with its process in $pid. Its relative paths name no folder of this machine.
machine() {
  local name=$1; shift
  (cd "$work" && XDG_STATE_HOME=$work/state WEFT_NATS_SERVER=$NATS_SERVER exec "$WEFT" lattice "$@" --foreground --name "$name" --data "$name") \
    >"$work/$name.out" 2>"$work/$name.log" &
  pid=$!
  until grep -q 'has joined' "$work/$name.out"; do kill -0 $pid; sleep 0.2; done
}
# rows PATTERN: the rows of the tables and the blocks with bytes of a document
rows() { awk -v row="$1" '/^```hex/{b=1} b; /^```$/{b=0} !b && /^\|/ && $0 ~ row'; }

git show "$COMMIT:docs/openapi.json" >openapi.json
git show "$COMMIT:compose/manifest.schema.json" >manifest.schema.json
page lattice/wire.md docs/reference/wire.md docs/wire.md | rows '`[0-9a-f][0-9a-f][ `]' >wire.md
page docs/reference/metrics.md docs/metrics.md observability/README.md |
  rows '^\| `(weft|http)\.' | cut -d'|' -f1-6 | sed 's/$/|/' >metrics.md
"$WEFT" completions bash | grep -E '^ +(weft.*\)|opts=)' >commands.bash

start single up
printf 'hunter2' | "$WEFT" secret put kept/password --data "$work/single"
"$WEFT" deploy "$work/app.yaml" --data "$work/single"
"$WEFT" quota put press --messages-per-s 5 --data "$work/single"
fill
tell single 'get apps' 'get actors' 'get providers' 'get links' 'get subscriptions' 'get watches' 'get conditions' \
  'get artifacts' 'secret list' 'get quotas' >answers.json
if [ -e work.yaml ]; then
  rm -rf backups lattice.tar
  mkdir backups
  for provider in values tables objects; do
    "$WEFT" provider backup "kept/$provider" --to "backups/$provider.tar" --data "$work/single"
  done
  "$WEFT" controller export lattice.tar --data "$work/single"
fi
identities single
keep single $pid

if [ -e work.yaml ]; then
  cp work.yaml "$GUESTS/resilient.wasm" "$work"
  start work up
  on_work() { "$WEFT" "$@" --data "$work/work"; }
  # The first backup starts immediately after a deploy, so `backup` is added only after the keys are written.
  sed '/^ *backup:/d' work.yaml >"$work/first.yaml"
  on_work deploy "$work/first.yaml"
  on_work sql work 'CREATE TABLE ran (name TEXT, attempt BIGINT)'
  on_work sql work 'CREATE TABLE committed (name TEXT)'
  year_ms=$((365 * 24 * 3600 * 1000))
  for request in "enqueue?name=later&key=later&delay=$((9 * year_ms))" 'enqueue?name=dead&how=fail' 'enqueue?name=done&key=done' \
    "kv/set?key=expiring&value=soon&ttl=$((10 * year_ms))" 'kv/set-if-absent?key=plain&value=kept'; do
    curl -sSf "$http/$request"
  done
  # The jobs have ended when only `later` and `dead` are listed.
  until [ "$(on_work get jobs --output json | grep -o '"state": *"[a-z]*"' | cut -d'"' -f4 | sort | xargs)" = 'dead scheduled' ]; do
    sleep 0.2
  done
  on_work deploy "$work/work.yaml"
  until on_work provider backups work/values | grep '^[0-9]*T[0-9]*Z'; do sleep 0.2; done
  sleep 3
  # The component stays in this folder, because `single` would list it as an artifact if it were in `components`.
  stop work $pid
  cp -r "$work/work" work

  rm -rf lattice-init
  # The port is below the range from which Linux assigns ports to other tests.
  "$WEFT" lattice init lattice-init --server 127.0.0.1:24222 --host h1
fi

"$NATS_SERVER" -a 127.0.0.1 -p 42220 >"$work/nats.log" 2>&1 &
sleep 1
start h1 host --nats "$url" --name h1 --controller
first=$http first_pid=$pid
start h2 host --nats "$url" --name h2
sed -i '/secrets:/,/password:/d' "$work/app.yaml"
"$WEFT" deploy "$work/app.yaml" --nats "$url"
"$WEFT" actor place callee --host h2 --nats "$url"
http=$first
until curl -sf "$http/mix" >/dev/null; do sleep 0.1; done
fill
# A follower writes its copy of the records within a second.
sleep 3
identities h1
keep h2 $pid
keep h1 $first_pid

"$WEFT" get controllers --help >/dev/null 2>&1 || exit 0
for name in v1 v2 v3; do
  start "$name" host --nats "$url" --name "$name" --controller
  pids+=("$pid")
done
until [ "$("$WEFT" get controllers --nats "$url" | grep -c 'voter\|leader')" = 3 ]; do sleep 0.2; done
"$WEFT" deploy "$work/app.yaml" --nats "$url"
"$WEFT" quota put press --messages-per-s 5 --nats "$url"
until curl -sf "$http/mix" >/dev/null; do sleep 0.1; done
fill
sleep 3
for at in 0 1 2; do keep "v$((at + 1))" "${pids[at]}"; done

[ -e replicated.yaml ] || exit 0
url=nats://127.0.0.1:42221
"$NATS_SERVER" -a 127.0.0.1 -p 42221 --jetstream --store_dir "$work/jetstream" >"$work/jetstream.log" 2>&1 &
sleep 1
start replicated host --nats "$url" --name h1 --controller
cp replicated.yaml "$work"
"$WEFT" deploy "$work/replicated.yaml" --nats "$url"
fill_values_and_objects
rm -rf replicated
mkdir replicated
for provider in values objects; do
  "$WEFT" provider backup "replicated/$provider" --to "replicated/$provider.tar" --data "$work/replicated"
done

start recorded up
echo 'record: 100%' >>"$work/app.yaml"
"$WEFT" deploy "$work/app.yaml" --data "$work/recorded"
# These eight requests cover reads, writes and a call between actors.
fill
curl -sSf "$http/values/bucket/key" "$http/objects/object?container=c&name=o" "$http/mix"
until [ "$("$WEFT" get recordings --data "$work/recorded" --output json | grep -c '"id"')" = 8 ]; do sleep 0.2; done
stop recorded $pid
mkdir recorded
cp -r "$work/recorded"/{recordings,root.key} recorded
# Each recording names the absolute path of its key, outside the sealed part. A replay also finds the key beside the folder.
sed -i "s|$work/recorded/||" recorded/recordings/*

[ -e ordered.yaml ] || exit 0
url=nats://127.0.0.1:42222
"$NATS_SERVER" -a 127.0.0.1 -p 42222 --jetstream --store_dir "$work/ordered-nats" >"$work/ordered-nats.log" 2>&1 &
nats_pid=$!
sleep 1
start reader host --nats "$url" --name reader --label role=reader
reader_pid=$pid
start ordered host --nats "$url" --name ordered --controller
cp ordered.yaml "$GUESTS/messenger.wasm" "$work"
"$WEFT" deploy "$work/ordered.yaml" --nats "$url"
curl -sSf --data-binary handled "$http/publish/steps"
until curl -sSf "$http/heard/handled" | grep -q '^1 '; do sleep 0.2; done
# No other host may run the reader, so the next messages wait.
kill $reader_pid; wait $reader_pid
for body in slow:1000 later later later later; do curl -sSf --data-binary $body "$http/publish/steps"; done
stop ordered $pid
cp -r "$work/ordered" ordered
kill $nats_pid; wait $nats_pid || true
rm -rf jetstream
cp -r "$work/ordered-nats/jetstream" jetstream

machine server start --address 127.0.5.1 --http 127.0.5.1:18080
server_pid=$pid
on_server() { "$WEFT" "$@" --data "$work/server"; }
machine member join 127.0.5.1 "$(on_server lattice invite host --output json | grep -o '"token": *"[^"]*"' | cut -d'"' -f4)" --http 127.0.5.2:18080
printf 'hunter2' | on_server secret put kept/password
cp app.yaml "$work"
on_server deploy "$work/app.yaml"
on_server actor place callee --host member
http=http://127.0.5.2:18080
until curl -sf "$http/mix" >/dev/null; do sleep 0.1; done
fill
sleep 3
keep member $pid
keep server $server_pid

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 \
  -addext basicConstraints=CA:FALSE -keyout "$work/pebble.key" -out "$work/pebble.pem"
lifetime=$((20 * 365 * 24 * 3600))
cat >"$work/pebble.json" <<JSON
{ "pebble": { "listenAddress": "127.0.0.1:42223", "managementListenAddress": "127.0.0.1:42224", "certificate": "$work/pebble.pem",
  "privateKey": "$work/pebble.key", "certificateValidityPeriod": $lifetime, "profiles": { "default": { "validityPeriod": $lifetime } } } }
JSON
PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 "$PEBBLE" -config "$work/pebble.json" >"$work/pebble.log" 2>&1 &
until curl -sf --cacert "$work/pebble.pem" https://127.0.0.1:42224/roots/0 >https.pem; do sleep 0.2; done
SSL_CERT_FILE=$work/pebble.pem start https up --https 127.0.0.1:0
sed 's|path: / }|path: /, host: shop.example.com }|; /secrets:/,/password:/d' app.yaml >"$work/app.yaml"
"$WEFT" deploy "$work/app.yaml" --data "$work/https"
"$WEFT" https enable --yes --directory https://127.0.0.1:42223/dir --data "$work/https"
until "$WEFT" get certificates --data "$work/https" | grep -q ' valid '; do sleep 0.2; done
keep https $pid

[ -e expiring.yaml ] || exit 0
url=nats://127.0.0.1:42225
"$NATS_SERVER" -a 127.0.0.1 -p 42225 -m 42226 --jetstream --store_dir "$work/expiring-nats" >"$work/expiring-nats.log" 2>&1 &
nats_pid=$!
sleep 1
start expiring host --nats "$url" --name expiring --controller
cp expiring.yaml "$work"
"$WEFT" deploy "$work/expiring.yaml" --nats "$url"
for key in plain deleted expired due later; do curl -sSf "$http/kv/set-if-absent?key=$key&value=first"; done
curl -sSf "$http/kv/delete-if-equal?key=deleted&expected=first" "$http/kv/expire?key=expired&ttl=1000"
# The host has marked the expired key when its reminder is gone, which leaves one subject for each key.
until curl -sSf 'http://127.0.0.1:42226/jsz?streams=true' | grep -A20 '"name": "KV_' | grep -q '"num_subjects": 5,'; do sleep 1; done
curl -sSf "$http/kv/set?key=later&value=second&ttl=$((10 * year_ms))" "$http/kv/set?key=due&value=second&ttl=30000"
stop expiring $pid
cp -r "$work/expiring" expiring
kill $nats_pid; wait $nats_pid || true
rm -rf buckets
cp -r "$work/expiring-nats/jetstream" buckets

"$REDIS_SERVER" --bind 127.0.0.1 --port 24223 --save '' >"$work/redis.log" 2>&1 &
start backed up
cp backed.yaml "$GUESTS/backend.wasm" "$work"
printf 'hunter2' | "$WEFT" secret put backed/password --data "$work/backed"
"$WEFT" deploy "$work/backed.yaml" --data "$work/backed"
curl -sSf --data-binary '{"sql":"PING"}' "$http/query"
stop backed $pid
cp -r "$work/backed" backed

mkdir -p "$work/s3/weft"
"$S3_SERVER" --host 127.0.0.1 --port 24224 --access-key the-id --secret-key the-key "$work/s3" >"$work/s3.log" 2>&1 &
machine lost start --address 127.0.6.1 --http 127.0.6.1:18080
on_lost() { "$WEFT" "$@" --data "$work/lost"; }
printf 'hunter2' | on_lost secret put kept/password
printf 'the-key' | on_lost secret put backups/s3-key
cp app.yaml archive.yaml "$work"
on_lost deploy "$work/app.yaml"
on_lost deploy "$work/archive.yaml"
rm -rf lattice-backup
mkdir lattice-backup
on_lost lattice backup --to backups/archive --recovery-key lattice-backup/recovery.key
find "$work/s3/weft" -name '*.tar' -exec cp {} lattice-backup/backup.tar ';'
[ -s lattice-backup/backup.tar ]
