# Downloads the model and its tokenizer into model/, unless they are there. HF_ENDPOINT names a mirror of Hugging Face.
set -eu
repository=${HF_ENDPOINT:-https://huggingface.co}/Xenova/all-MiniLM-L6-v2/resolve/main

digest() { { sha256sum "$1" 2>/dev/null || shasum -a 256 "$1"; } | cut -d ' ' -f 1; }

download() {
    file=model/${1##*/}
    [ ! -e "$file" ] || return 0
    echo "downloading $repository/$1" >&2
    mkdir -p model target
    curl --fail --location --silent --show-error --retry 3 --max-time 900 --output target/download "$repository/$1"
    if [ "$(digest target/download)" != "$2" ]; then
        echo "$repository/$1 has changed: review the new file, and put its SHA-256 digest into download.sh" >&2
        exit 1
    fi
    mv target/download "$file"
}

download onnx/model.onnx 759c3cd2b7fe7e93933ad23c4c9181b7396442a2ed746ec7c1d46192c469c46e
download tokenizer.json da0e79933b9ed51798a3ae27893d3c5fa4a201126cef75586296df9b4d2c62a0
