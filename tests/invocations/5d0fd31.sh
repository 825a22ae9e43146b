#!/bin/bash
# Ordinary invocations of Quorate at commit 5d0fd31, with the exit codes that it returned. Every later version must pass this script unchanged.
# The functions are defined in tests/compatibility/invocations/harness.sh.

chain=NetXdQprcVkpaWU
# Accounts from Octez's sandbox.
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
public_key=edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav
secret=unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh
other_key=tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
authorized_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9

echo $secret >secret
echo offline >password

configure() {
	mkdir "n$1"
	cat >"n$1/node.toml" <<-END
		data_dir = "$PWD/n$1/data"
		[peers]
		listen = "127.0.0.1:710$1"
		address = "127.0.0.1:710$1"
		[signer]
		listen = "127.0.0.1:730$1"
		[ops]
		listen = "127.0.0.1:720$1"
		[[keys]]
		backend = "file"
		password_file = "$PWD/password"
	END
}

# Usage and configuration
expect 0 quorate --version
expect 0 quorate --help
expect 0 quorate key import --help
expect 64 quorate no-such-command
expect 64 quorate status --no-such-option
expect 64 quorate --config missing.toml config check
echo 'no_such_setting = 1' >invalid.toml
expect 64 quorate --config invalid.toml config check
expect 64 quorate --config invalid.toml node

members=()
for id in 1 2 3; do
	configure $id
	expect 0 quorate --config n$id/node.toml config check
	expect 0 quorate --config n$id/node.toml init
	members+=("$(grep -o '127[^ ]*#sha256:[^ ]*' stdout)")
done
expect 1 quorate --config n1/node.toml status
expect 1 quorate --config n1/node.toml key list

# Secret keys
expect 0 quorate --config n1/node.toml key import <secret
printed $key
expect 0 quorate --config n2/node.toml key import --file secret --json
expect 0 test "$(field public_key)" = $public_key
expect 0 quorate --config n3/node.toml key import --file n1/data/keys/$key.key --password-file password
expect 1 quorate --config n1/node.toml key import --file password
expect 74 quorate --config n1/node.toml key import --file missing
expect 64 quorate --config n1/node.toml key seal --file secret
for curve in ed25519 secp256k1 p256 bls12-381; do
	expect 0 quorate --config n1/node.toml key generate $curve --json
done
bls_key=$(field public_key_hash)

# A running cluster
for id in 1 2 3; do
	start_node n$id
done
expect 64 quorate --config n1/node.toml cluster form not-a-member
for id in 1 2 3; do
	expect 0 quorate --config n$id/node.toml cluster form "${members[@]}"
done
for id in 1 2 3; do
	eventually quorate --config n$id/node.toml key list
done
expect 0 quorate --config n1/node.toml status --json
expect 0 quorate --config n2/node.toml cluster status
expect 0 quorate --config n3/node.toml cluster status --json
expect 0 test "$(field nodes.length)" = 3
expect 0 quorate --config n1/node.toml key reload

# Enrollment and policies
expect 64 quorate --config n1/node.toml key enrol tz1typo --role baker --chain $chain=100 --yes
expect 1 quorate --config n1/node.toml key enrol $other_key --role baker --chain $chain=100 --yes
# This unknown hash happens to contain the prefix of a public key.
expect 1 quorate --config n1/node.toml key enrol tz1Wedpk7sDdakHJQh8WX4Z372du1KCS2E29 --role baker --chain $chain=100 --yes
expect 64 quorate --config n1/node.toml key enrol $key --role baker --chain $chain=100
expect 0 quorate --config n1/node.toml key enrol $key --role baker --chain $chain=100 --yes
eventually curl -fsS http://127.0.0.1:7302/keys/$key
printed $public_key
eventually quorate --config n1/node.toml key compare
expect 0 quorate --config n1/node.toml key compare --json
expect 0 quorate --config n2/node.toml key list --json
printed $key
expect 0 quorate --config n1/node.toml key edit $key --operation transaction,ballot --vote yay,pass --yes
expect 0 quorate --config n1/node.toml key edit $key --kind block,preattestation,attestation --json --yes
expect 0 quorate --config n1/node.toml key edit $key --authorized $authorized_key --yes
expect 0 quorate --config n1/node.toml key edit $key --chain $chain=150 --yes
expect 64 quorate --config n1/node.toml key edit $key --operation no-such-operation --yes
expect 1 quorate --config n1/node.toml key disable $key --generation 999 --yes
expect 1 quorate --config n1/node.toml key disable $other_key --yes

# Only the first node holds this key.
expect 0 quorate --config n1/node.toml key enrol "$bls_key" --role consensus --any-chain-from 100 --json --yes
expect 0 quorate --config n1/node.toml key prove-possession "$bls_key"
expect 1 quorate --config n1/node.toml key compare
expect 0 quorate --config n1/node.toml key disable "$bls_key" --yes

# Watermarks and backups
expect 0 quorate --config n1/node.toml key raise $key --chain $chain --level 200 --yes
expect 0 quorate --config n1/node.toml key raise $key --chain $chain --kind block --level 210 --json --yes
expect 0 quorate --config n1/node.toml marks export
printed $key
expect 0 quorate --config n1/node.toml marks export --out backups
mkdir octez
expect 1 quorate --config n1/node.toml marks export $key --format octez --out octez
expect 0 quorate --config n1/node.toml marks export $key --format octez --out octez --even-enabled
expect 0 quorate --config n1/node.toml key disable $key --yes
expect 0 quorate --config n1/node.toml marks export $key --format octez --out octez
expect 0 quorate --config n1/node.toml key enable $key --yes

# Declared keys
cat >keys.toml <<END
[[key]]
public_key = "$public_key"
role = "baker"
release = "after_commit"
chains = { $chain = 300 }
END
expect 0 quorate --config n1/node.toml apply keys.toml --yes
expect 0 quorate --config n1/node.toml apply keys.toml --yes
expect 64 quorate --config n1/node.toml apply invalid.toml --yes

for id in 1 2 3; do
	stop_node n$id
done
