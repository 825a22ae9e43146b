#!/bin/bash
# An unknown allowance, and a baker that names an old key which its wallet has cached.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

# Two accounts from Octez's sandbox.
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
old_key=tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
old_public_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9
echo unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >secret

start_octez_node $key
mkdir n1 wallet
# Tests outside our namespaces can see the mock baker, and must not find its wallet.
mount -t tmpfs -o mode=700 wallet wallet
expect 0 quorate --config n1/node.toml setup --address 127.0.0.11 --octez-node 127.0.0.1 --baker $key --authorized-key none \
	--secret-key-file secret --yes

# The mock doesn't report the baker's participation, so the allowance is unknown, which is not the same as unused.
expect 0 quorate --config n1/node.toml status --json
cp stdout status.json
expect 0 node -e 'const { attestations, dal } = require("./status.json").keys[0].allowance; assert(attestations === null && dal === null)'

# A baker that still names its old key, whose signer is off. The wallet has cached the public key, so the baker can restart.
url=http://127.0.0.11:6732
old_uri=http://127.0.0.1:6733/$old_key
echo "[{\"name\": \"baker\", \"value\": \"$key\"}, {\"name\": \"old\", \"value\": \"$old_key\"}]" >wallet/public_key_hashs
echo "[{\"name\": \"old\", \"value\": {\"locator\": \"$old_uri\", \"key\": \"$old_public_key\"}}]" >wallet/public_keys
echo "[{\"name\": \"baker\", \"value\": \"$url/$key\"}, {\"name\": \"old\", \"value\": \"$old_uri\"}]" >wallet/secret_keys
# A start time is rounded down, so the baker could otherwise seem older than its wallet.
touch -d '1 minute ago' wallet/*
printf '#!/bin/sh\nsleep 600\n' >bin/octez-baker
chmod +x bin/octez-baker
octez-baker -R http://127.0.0.1:6733 --base-dir "$PWD/wallet" run remotely $old_key baker &

eventually sh -c "quorate check $url | grep 'your baker can use'"
expect 1 sh -c "quorate check $url --json | grep baker_names_unknown_key"
