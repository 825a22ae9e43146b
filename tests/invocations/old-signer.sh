#!/bin/bash
# `check` on a baker host whose baker still depends on its old signer.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

# Two accounts from Octez's sandbox.
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
old_key=tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
echo unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >secret

start_octez_node $key
mkdir n1 wallet
expect 0 quorate --config n1/node.toml setup --address 127.0.0.11 --octez-node 127.0.0.1 --baker $key --authorized-key none \
	--secret-key-file secret --yes

# A baker that names a key which only its old signer knows. The mock baker just waits.
url=http://127.0.0.11:6732
echo "[{\"name\": \"baker\", \"value\": \"$key\"}]" >wallet/public_key_hashs
echo "[{\"name\": \"baker\", \"value\": \"$url/$key\"}]" >wallet/secret_keys
printf '#!/bin/sh\nsleep 600\n' >bin/octez-baker
chmod +x bin/octez-baker
start_signatory 6733 $old_key
old_signer=$!
octez-baker -R http://127.0.0.1:6733 --base-dir "$PWD/wallet" run remotely baker $old_key &

eventually sh -c "quorate check $url | grep 'your baker can use'"
expect 1 sh -c "quorate check $url --json | grep baker_names_unknown_key"
kill $old_signer
wait $old_signer || true
# With a URL, the finding doesn't fail the check, which may be part of the baker's start script.
expect 0 quorate check $url --json
printed baker_names_unknown_key
