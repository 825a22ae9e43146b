#!/bin/bash
# Reports on the baker's readiness, and the recovery of a disabled key.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

chain=NetXdQprcVkpaWU
# An account from Octez's sandbox.
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
echo unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >secret

start_octez_node $key
mkdir n1 n2
expect 0 quorate --config n1/node.toml setup --address 127.0.0.11 --octez-node 127.0.0.1 --baker $key --authorized-key none \
	--secret-key-file secret --yes

# Reports on the baker's readiness
expect 0 curl -fsS -X PUT http://127.0.0.11:6732/baker_ready/$key
expect 0 curl -fsS -X DELETE http://127.0.0.11:6732/baker_ready/$key
expect 22 curl -fsS -X PUT http://127.0.0.11:6732/baker_ready/tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
printed 404

# A handover that the chain doesn't confirm
expect 0 quorate --config n1/node.toml key disable $key --yes
expect 1 quorate --config n1/node.toml key enroll $key --role baker --watermarks $chain=1040 --yes

# The recovery of a disabled key, from the backup that the node writes after a change
eventually sh -c "grep -q '\"enabled\": false' n1/backups/*-change.json"
pkill -KILL -f n1/node.toml
expect 0 quorate --config n2/node.toml recover --backup n1/backups --address 127.0.0.12 --octez-node 127.0.0.1 --baker $key --yes
expect 0 quorate --config n2/node.toml key import --file secret
expect 1 quorate --config n2/node.toml key enroll $key --role baker --chain $chain=1200 --yes
expect 0 quorate --config n2/node.toml key enable $key --yes
