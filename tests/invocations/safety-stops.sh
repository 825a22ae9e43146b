#!/bin/bash
# Safety stops, secrets in files, and levels far above the chain head.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

chain=NetXdQprcVkpaWU
# An account from Octez's sandbox.
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
public_key=edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav
echo unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >secret

start_octez_node $key
mkdir n1 n2 n3

# Secrets in files. The mock accepts a ping at this URL.
echo http://127.0.0.1:8732/chains/main/is_bootstrapped >ping-url
setup=(quorate --config n1/node.toml setup --address 127.0.0.11 --name paris --octez-node 127.0.0.1 --baker "$key" --authorized-key none)
expect 64 "${setup[@]}" --secret-key-file secret --heartbeat-url-file missing --yes
expect 0 "${setup[@]}" --secret-key-file secret --heartbeat-url-file ping-url --yes
grep 'quorate join ' stdout >join-command
read -r _ _ address code <join-command
expect 64 quorate --config n2/node.toml join --code-file missing --address 127.0.0.12
expect 0 quorate --config n2/node.toml join --code-file join-command --address 127.0.0.12 --name berlin
expect 0 quorate --config n3/node.toml join "$address" --code-file - --address 127.0.0.13 --name ohio <<<"$code"
eventually quorate --config n1/node.toml key check
expect 0 quorate --config n1/node.toml setup --heartbeat-url-file - --yes <ping-url

# Safety stops
cat >keys.toml <<END
[[key]]
public_key = "$public_key"
role = "baker"
chains = { $chain = 1050 }
END
expect 0 quorate --config n1/node.toml key apply keys.toml --yes
expect 0 quorate --config n1/node.toml key disable $key --yes
expect 1 quorate --config n1/node.toml key apply keys.toml --yes
expect 1 quorate --config n2/node.toml key enroll $key --role baker --chain $chain=1050 --yes
expect 0 quorate --config n1/node.toml key apply keys.toml --override-stop --yes
expect 0 quorate --config n1/node.toml key disable $key --yes
expect 0 quorate --config n1/node.toml key enroll $key --role baker --chain $chain=1050 --override-stop --yes
expect 0 quorate --config n1/node.toml key disable $key --yes
expect 0 quorate --config n1/node.toml key enable $key --yes

# Levels far above the chain head
expect 0 quorate --config n1/node.toml watermarks raise $key --chain $chain --level 1100 --yes
expect 1 quorate --config n1/node.toml watermarks raise $key --chain $chain --level 5000 --yes
expect 0 quorate --config n1/node.toml watermarks raise $key --chain $chain --level 5000 --allow-far-ahead --yes

# Output that can't be written
expect 74 sh -c 'quorate --config n1/node.toml watermarks export >/dev/full'
