# Read this file in bash or zsh with `source`. Then `weft` commands use the lattice default.
weft_folder=$(cd "$(dirname "${BASH_SOURCE:-$0}")" && pwd)
export WEFT_NATS='tls://127.0.0.1:24222'
export WEFT_LATTICE=default
export WEFT_NATS_CREDS="$weft_folder/nats.creds"
export WEFT_NATS_CA="$weft_folder/ca.pem"
unset WEFT_NAMESPACE
unset weft_folder
