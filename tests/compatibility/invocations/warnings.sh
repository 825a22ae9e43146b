#!/bin/bash
# Doubtful invocations that succeed must print a warning. Unlike the scripts in tests/invocations, this one checks
# messages, so it changes along with them.

key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
echo edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >secret
start_octez_node $key
mkdir n1
expect 0 quorate -c n1/node.toml setup --address 127.0.0.11 --octez-node 127.0.0.1 --baker $key --secret-key-file secret --yes

sed '1i heartbeat_url = "http://127.0.0.1:8000/${UUID}"' n1/node.toml >n1/template.toml
expect 0 quorate -c n1/template.toml config check
printed 'has a placeholder'

start_signatory 6740 tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
expect 0 quorate check --json http://127.0.0.11:6732/$key
printed '"code":"unknown_signer"'
expect 0 quorate -c n1/node.toml key enable $key --yes
printed 'did not report the key'

# The harmless signer above must not hide a dangerous one.
start_signatory 6741 $key
expect 1 quorate check --json http://127.0.0.11:6732/$key
printed '"code":"old_signer"'
printed "serving $key"
expect 1 quorate -c n1/node.toml check --json
printed '"code":"old_signer"'
printed "serving $key"
expect 1 quorate -c n1/node.toml key enable $key --yes
printed "serving $key"
