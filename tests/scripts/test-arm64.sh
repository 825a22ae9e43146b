#!/bin/sh
# Runs a node for ARM in an emulator, and lets it sign.
#
#   tests/scripts/test-arm64.sh PROGRAM
set -eu
"$(dirname "$0")/../../deploy/prerequisites.sh" arm64
# The file system must not be tmpfs, so not in /tmp.
dir=$(mktemp -d "${CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/quorate}/arm64.XXXXXX")
quorate="qemu-aarch64-static -L /usr/aarch64-linux-gnu $1 --config $dir/node.toml"
node=
trap '[ $? = 0 ] || tail "$dir/log" || true; kill $node 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
trap 'exit 1' HUP INT TERM
echo password >"$dir/password"
chmod 600 "$dir/password"
cat >"$dir/node.toml" <<EOF
data_dir = "$dir/data"
[peers]
listen = "127.0.0.1:17101"
address = "127.0.0.1:17101"
[signer]
listen = "127.0.0.1:16732"
[ops]
listen = "127.0.0.1:17201"
[[keystore]]
backend = "file"
dir = "$dir/keys"
password_file = "$dir/password"
EOF
member=$($quorate init)
$quorate node >"$dir/log" 2>&1 &
node=$!
for _ in $(seq 300); do
	[ ! -S "$dir/data/admin.sock" ] || break
	sleep 0.1
done
$quorate cluster bootstrap --single "$member"
key=$($quorate key generate ed25519 | cut -d ' ' -f 1)
$quorate key enroll "$key" --any-chain-from 1 --yes
# An attestation for level 1 and round 0 on Mainnet.
hash=$(printf 'b5%.0s' $(seq 32))
message=137a06a770${hash}1500000000000100000000$hash
for _ in $(seq 50); do
	signed=$(curl -sS --json "\"$message\"" "http://127.0.0.1:16732/keys/$key" || true)
	case $signed in *signature*) break ;; esac
	sleep 0.1
done
case $signed in
*signature*) echo "$($quorate --version) for ARM has signed" ;;
*) echo "not signed: $signed" >&2; exit 1 ;;
esac
