path='Zoë visited AssemblyScript, Go, C, C++, Zig, Rust, Python, TypeScript'
[ "$(curl --silent --show-error --data-binary Zoë "$WEFT_URL/visits")" = "$path" ]
[ "$(curl --silent --show-error "$WEFT_URL/visits/last")" = "$path" ]
printf 'Zo\353' | curl --silent --show-error --data-binary @- "$WEFT_URL/visits" | grep -q UTF-8

# A sampled request leaves one trace with a span of each actor.
trace=0af7651916cd43dd8448eb211c80319c
curl --silent --show-error --fail --header "traceparent: 00-$trace-b7ad6b7169203331-01" --data Ada "$WEFT_URL/visits"
for attempt in 1 2 3 4 5; do
    weft trace $trace | grep -q in-typescript && break
    sleep "$attempt"
done
weft trace $trace
for actor in api in-go in-c in-cpp in-zig in-rust in-python in-typescript; do
    weft trace $trace | grep -qw "polyglot/$actor"
done
