#!/usr/bin/env bash
# Builds the components of host/cli/tests/foreign/results.md into FOLDER/components/SDK@VERSION/NAME.wasm. Needs rustup, Python 3.10
# and Node.js 26. An SDK whose folder is there is skipped.
set -euo pipefail
sources=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$1/components"
root=$(cd "$1" && pwd)
export CARGO_TARGET_DIR=$root/cargo CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_STRIP=true
rustup target add wasm32-wasip1 wasm32-wasip2

# sdk FUNCTION NAME@VERSION ARGUMENTS...: runs the function in an empty folder. It writes components into out/.
sdk() {
    [ -d "$root/components/$2" ] && return
    echo "Building with $2" >&2
    rm -rf "$root/work" && mkdir -p "$root/work/out" && cd "$root/work"
    "$1" "${2%@*}" "${2#*@}" "${@:3}"
    mv out "$root/components/$2"
}

# The folder of a crate's sources.
fetched() {
    (cd / && cargo info --quiet "$1@$2" >/dev/null)
    find "${CARGO_HOME:-$HOME/.cargo}/registry/src" -maxdepth 2 \( -name "$1-$2" -o -name "$1-$2+*" \) -print -quit
}

build_examples() {
    echo '[workspace]' >>Cargo.toml
    for name in "${@:2}"; do
        cargo build --quiet --release --target "$1" --example "$name" --features "${features:-}" --message-format json-render-diagnostics |
            grep -o '"[^"]*\.wasm"' | tail -1 | xargs -I FILE cp FILE "out/$name.wasm"
    done
}

# The examples that a crate is published with.
examples() {
    cp -r "$(fetched "$1" "$2")/." .
    rm -f Cargo.lock rust-toolchain.toml
    build_examples wasm32-wasip2 "${@:3}"
}

# crate NAME VERSION TARGET SOURCE NAMES...: the source does what the component's name says.
crate() {
    mkdir examples
    printf '[package]\nname = "foreign"\nedition = "2021"\n[dependencies]\nanyhow = "1"\n%s = "=%s"\n' "$1" "$2" >Cargo.toml
    for name in "${@:5}"; do
        cp "$sources/$4" "examples/$name.rs"
        printf '[[example]]\nname = "%s"\ncrate-type = ["cdylib"]\n' "$name" >>Cargo.toml
    done
    build_examples "$3" "${@:5}"
}

# spin_python NAME VERSION COMPONENTIZE-VERSION WORLD SOURCE
spin_python() {
    python3 -m venv venv && venv/bin/pip install --quiet "spin-sdk==$2" "componentize-py==$3"
    mkdir app && cp "$sources/$5" app/app.py
    VIRTUAL_ENV=$PWD/venv venv/bin/componentize-py -w "$4" componentize -p app app -o out/key-value.wasm
}

service_world() {
    mkdir wit && cp -r "$(fetched wasip3 0.7.1)/wit/deps" wit
    echo 'package test:app; world app { import wasi:http/types@0.3.0; export wasi:http/handler@0.3.0; }' >wit/app.wit
}

plain_python() {
    service_world
    python3 -m venv venv && venv/bin/pip install --quiet "$1==$2"
    mkdir app && cp "$sources/service.py" app/app.py
    venv/bin/componentize-py -d wit -w app componentize -p app app -o out/echo.wasm
}

quickjs() {
    service_world
    npm install --silent --ignore-scripts --prefix . "$1@$2"
    cp "$sources/service.js" .
    node_modules/.bin/componentize-qjs --wit wit --world app --js service.js -o out/hello.wasm
}

spin_js() {
    npm install --silent --ignore-scripts --prefix . "@spinframework/build-tools@$2" @spinframework/wasi-http-proxy@1.0.1 \
        @bytecodealliance/jco@1.15.1 # With later ones it can't read its own WIT.
    echo 'addEventListener("fetch", (event) => event.respondWith(new Response(event.request.body)));' >app.js
    node_modules/.bin/j2w -i app.js -o out/echo.wasm
    test -s out/echo.wasm
}

features=std sdk examples wasi@0.14.7 http-proxy cli-command hello-world
sdk examples wasip2@2.0.2 http-proxy cli-command hello-world
for version in 0.6.0 0.7.1 0.12.0; do
    features=http-compat sdk examples "wasip3@$version" http-proxy http-proxy-compat cli-command
done
sdk examples wstd@0.6.8 http_server http_server_proxy http_client complex_http_client tcp_stream_client tcp_echo_server
sdk examples wstd-axum@0.6.8 hello_world hello_world_nomacro
spin=(route key-value variables sqlite redis postgres outbound files)
sdk crate spin-sdk@3.1.1 wasm32-wasip1 spin_sync.rs "${spin[@]}"
sdk crate spin-sdk@5.2.0 wasm32-wasip1 spin_sync.rs "${spin[@]}" mysql
sdk crate spin-sdk@6.0.0 wasm32-wasip2 spin_async.rs "${spin[@]}"
sdk crate spin-sdk@7.0.0 wasm32-wasip2 spin_async.rs "${spin[@]}"
sdk crate wasmcloud-component@0.2.0 wasm32-wasip2 wasmcloud.rs hello key-value variables
sdk crate waki@0.5.1 wasm32-wasip2 waki.rs echo outbound
sdk spin_python spin-sdk-python@3.4.1 0.17.2 spin-http spin_sync.py
sdk spin_python spin-sdk-python@4.0.0 0.23.0 spin:up/http-trigger@4.0.0 spin_async.py
sdk spin_python spin-sdk-python@5.0.0 0.25.1 spin:up/http-trigger@4.1.0 spin_async.py
sdk plain_python componentize-py@0.25.1
sdk quickjs componentize-qjs@0.5.0
sdk spin_js spin-build-tools@1.0.7
