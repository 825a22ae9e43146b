#!/bin/bash
# Two bakers in one cluster, commands for several keys, and proofs for a registration under protocol 027.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

chain=NetXdQprcVkpaWU
# Accounts from Octez's sandbox.
first=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
second=tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
unknown=tz1faswCTDciRzE4oJ9jn2Vm2dvjeyA9fUzU
echo unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >first-secret
echo unencrypted:edsk39qAm1fiMjgmPkw1EgQYkMzkJezLNewd7PLNHTkr6w9XA2zdfo >second-secret
echo $second >consensus-key-of-$second

start_octez_node $first
mkdir n1
q=(quorate --config n1/node.toml)
expect 0 "${q[@]}" setup --address 127.0.0.11 --octez-node 127.0.0.1 --baker $first --secret-key-file first-secret \
	--authorized-key none --yes
expect 0 "${q[@]}" key add --baker $second --secret-key-file second-secret --authorized-key none --yes

# Proofs of possession
expect 0 "${q[@]}" key prove-possession $first --baker $second
expect 0 "${q[@]}" key prove-possession $first --baker $second --chain $chain
expect 0 quorate key split --nodes 1,2,3 --companion --baker $first --chain mainnet --whole-key whole.key --out shares

# Several keys at once
expect 0 "${q[@]}" key edit $first $second --add-operation ballot --add-ballot yay --yes
expect 1 "${q[@]}" key edit $first $unknown --add-operation stake --yes
expect 64 "${q[@]}" key disable $first $second --generation 1 --yes
expect 1 "${q[@]}" key disable $first $unknown --yes
expect 0 "${q[@]}" key disable $first $second --yes
printed 'done'
expect 1 "${q[@]}" key enable $first $unknown --yes
expect 0 "${q[@]}" key enable $first $second --head 127.0.0.1 --yes
