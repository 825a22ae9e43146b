#!/bin/bash
# `key split` with a chosen password and one directory for all files, and secrets that are typed or pasted.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

chain=NetXdQprcVkpaWU
# Accounts from Octez's sandbox.
secret=unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh
authorized_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9

echo offline-for-years >password
echo incorrect >wrong-password

members=()
for id in 1 2 3; do
	mkdir n$id
	cat >n$id/node.toml <<-END
		data_dir = "$PWD/n$id/data"
		[peers]
		listen = "127.0.0.1:710$id"
		address = "127.0.0.1:710$id"
		[signer]
		listen = "127.0.0.1:730$id"
		bakers = ["$authorized_key"]
		[ops]
		listen = "127.0.0.1:720$id"
		[[keystore]]
		backend = "file"
		password_file = "$PWD/password"
	END
	expect 0 quorate --config n$id/node.toml init
	members+=("$(grep -o '127[^ ]*#sha256:[^ ]*' stdout)")
done

# Pasting a wallet or an encrypted key
secret_keys="[{\"name\": \"ledger\", \"value\": \"ledger://a\"}, {\"name\": \"baker\", \"value\": \"$secret\"}]"
in_terminal 0 'quorate --config n1/node.toml key import' "$secret_keys" baker
expect 0 quorate --config n1/node.toml key generate bls12-381 --json
in_terminal 0 'quorate --config n2/node.toml key import' "$(cat "n1/data/keys/$(field public_key_hash).key")" offline-for-years

for id in 1 2 3; do
	start_node n$id
done
for id in 1 2 3; do
	expect 0 quorate --config n$id/node.toml cluster bootstrap "${members[@]}"
done
for id in 1 2 3; do
	eventually quorate --config n$id/node.toml key list
done
# This unknown hash happens to contain the prefix of a public key.
expect 1 quorate --config n1/node.toml key enroll tz1Wedpk7sDdakHJQh8WX4Z372du1KCS2E29 --role baker --chain $chain=100 --yes

# Splitting a key
expect 77 quorate key split --nodes 1,2,3
for contents in Xk3-pQ9-zT4-mB7 'Xk3-pQ9-zT4-mB7 ' $'Xk3-pQ9-zT4-mB7\nnote: offline'; do
	echo "$contents" >chosen-password
	expect 0 quorate key split --nodes 1,2,3,4,5 --threshold 4 --password-file chosen-password
	expect 0 quorate key split --nodes 1,2,3 --key split/whole.key --out split/again --password-file chosen-password
	rm -rf split
done
in_terminal 77 'quorate key split --nodes 1,2,3 --out consensus' offline-for-years mistyped
in_terminal 0 'quorate key split --nodes 1,2,3 --out consensus' offline-for-years offline-for-years
in_terminal 0 'quorate key split --nodes 1,2,3 --out companion --role companion' typed-at-a-prompt typed-at-a-prompt
in_terminal 0 'quorate key split --key consensus/whole.key --nodes 1,2,4 --out consensus-2' offline-for-years
expect 64 quorate key split --nodes 1,2,3 --out consensus --password-file password
expect 77 quorate key split --nodes 1,2,3 --key consensus/whole.key --password-file wrong-password

# Importing and replacing shares
for round in 1 2; do
	expect 0 quorate key split --nodes 1,2,3 --key consensus/whole.key --out shares-$round --password-file password --json
	cp stdout split.json
	expect 77 quorate --config n1/node.toml key import --file shares-$round/node-1.share --password-file wrong-password
	for id in 1 2 3; do
		field shares.$((id - 1)).password split.json >share-password
		expect 0 quorate --config n$id/node.toml key import --file shares-$round/node-$id.share --password-file share-password
	done
done
threshold_key=$(field public_key_hash split.json)
expect 1 quorate --config n1/node.toml key import --file shares-2/node-3.share --password-file share-password
expect 1 quorate --config n1/node.toml key import --file consensus/whole.key --password-file password
expect 0 quorate --config n1/node.toml key enroll "$threshold_key" --role consensus --chain $chain=100 --yes
expect 0 quorate --config n1/node.toml key disable "$threshold_key" --yes
