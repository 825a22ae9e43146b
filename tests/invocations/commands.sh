#!/bin/bash
# The ordinary use of every command, from configuring a node to recovering a cluster.
# This script is frozen, as CONTRIBUTING.md explains. Its functions are in tests/compatibility/invocations/harness.sh.

chain=NetXdQprcVkpaWU
# Accounts from Octez's sandbox.
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
public_key=edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav
secret=unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh
other_key=tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN
authorized_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9

echo $secret >secret
echo offline >password
echo incorrect >wrong-password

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
		[[keystore]]
		backend = "file"
		password_file = "$PWD/password"
	END
}

# Usage and configuration
expect 0 quorate --version
expect 0 quorate --help
expect 0 quorate key import --help
expect 0 quorate help key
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
sed '1i heartbeat_url = "http://127.0.0.1:8000/..."' n1/node.toml >example.toml
expect 64 quorate --config example.toml config check
sed '1i heartbeat_url = "http://127.0.0.1:8000/${UUID}"' n1/node.toml >template.toml
expect 0 quorate --config template.toml config check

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
echo "[{\"name\": \"ledger\", \"value\": \"ledger://a\"}, {\"name\": \"baker\", \"value\": \"$secret\"}]" >secret_keys
expect 1 quorate --config n1/node.toml key import --file secret_keys
expect 0 quorate --config n1/node.toml key import --file secret_keys --name baker
in_terminal 0 'quorate --config n1/node.toml key import' $secret

# A running cluster
for id in 1 2 3; do
	start_node n$id
done
expect 64 quorate --config n1/node.toml cluster bootstrap not-a-member
for id in 1 2 3; do
	expect 0 quorate --config n$id/node.toml cluster bootstrap "${members[@]}"
done
for id in 1 2 3; do
	eventually quorate --config n$id/node.toml key list
done
expect 0 quorate --config n1/node.toml status --json
expect 0 quorate --config n2/node.toml cluster status
expect 0 quorate --config n3/node.toml cluster status --json
expect 0 test "$(field nodes.length)" = 3
expect 0 quorate --config n1/node.toml key reload
expect 0 quorate --config n1/node.toml status --verbose
expect 124 timeout 3 quorate --config n1/node.toml status --watch

# Enrollment and policies
expect 64 quorate --config n1/node.toml key enroll tz1typo --role baker --chain $chain=100 --yes
expect 1 quorate --config n1/node.toml key enroll $other_key --role baker --chain $chain=100 --yes
expect 64 quorate --config n1/node.toml key enroll $key --role baker --chain $chain=100
expect 0 quorate --config n1/node.toml key enroll $key --role baker --chain $chain=100 --yes
eventually curl -fsS http://127.0.0.1:7302/keys/$key
printed $public_key
eventually quorate --config n1/node.toml key check
expect 0 quorate --config n1/node.toml key check --json
expect 0 quorate --config n2/node.toml key list --json
printed $key
expect 0 quorate --config n1/node.toml key edit $key --operation transaction,ballot --ballot yay,pass --yes
expect 0 quorate --config n1/node.toml key edit $key --kind block,preattestation,attestation --json --yes
expect 0 quorate --config n1/node.toml key edit $key --authorized-key $authorized_key --yes
expect 0 quorate --config n1/node.toml key edit $key --chain $chain=150 --yes
expect 64 quorate --config n1/node.toml key edit $key --operation no-such-operation --yes
expect 1 quorate --config n1/node.toml key disable $key --generation 999 --yes
expect 1 quorate --config n1/node.toml key disable $other_key --yes
expect 0 quorate --config n1/node.toml key edit $key --add-operation delegation --add-ballot nay --yes
expect 0 quorate --config n1/node.toml key edit $key --remove-operation delegation --remove-ballot nay --yes
expect 0 quorate --config n1/node.toml key edit $key --remove-kind block --yes
expect 0 quorate --config n1/node.toml key edit $key --add-kind block --yes
expect 0 quorate --config n1/node.toml key edit $key --add-chain NetXnHfVqm9iesp=100 --yes
expect 0 quorate --config n1/node.toml key edit $key --remove-chain NetXnHfVqm9iesp --yes
expect 0 quorate --config n1/node.toml key edit $key --add-authorized-key $public_key --yes
expect 0 quorate --config n1/node.toml key edit $key --remove-authorized-key $key --yes
expect 0 quorate --config n1/node.toml key edit $key --signatures recorded --yes
expect 0 quorate --config n1/node.toml key edit $key --signatures auto --yes
expect 0 quorate --config n1/node.toml key list --json
printed auto_signatures_available

# Only the first node holds this key.
expect 0 quorate --config n1/node.toml key enroll "$bls_key" --role consensus --any-chain-from 100 --json --yes
expect 0 quorate --config n1/node.toml key prove-possession "$bls_key"
expect 1 quorate --config n1/node.toml key check
expect 0 quorate --config n1/node.toml key send --yes
expect 0 quorate --config n1/node.toml key disable "$bls_key" --yes

# Watermarks and backups
expect 0 quorate --config n1/node.toml watermarks raise $key --chain $chain --level 200 --yes
expect 0 quorate --config n1/node.toml watermarks raise $key --chain $chain --kind block --level 210 --json --yes
expect 0 quorate --config n1/node.toml watermarks export
printed $key
expect 0 quorate --config n1/node.toml watermarks export --out backups --keep 30
mkdir octez
expect 1 quorate --config n1/node.toml watermarks export $key --format octez --out octez
expect 0 quorate --config n1/node.toml watermarks export $key --format octez --out octez --include-enabled
expect 0 quorate --config n1/node.toml key disable $key --yes
expect 0 quorate --config n1/node.toml watermarks export $key --format octez --out octez
start_octez_node $key
expect 0 quorate --config n1/node.toml key enable $key --head http://127.0.0.1:8732 --yes

# Declared keys
cat >keys.toml <<END
[[key]]
public_key = "$public_key"
role = "baker"
signatures = "deterministic"
chains = { $chain = 300 }
END
expect 0 quorate --config n1/node.toml key apply keys.toml --yes
expect 0 quorate --config n1/node.toml key apply keys.toml --yes
expect 64 quorate --config n1/node.toml key apply invalid.toml --yes

# Splitting a key
expect 64 quorate key split --nodes 1,2 --password-file password
expect 64 quorate key split --nodes 1,2,3 --threshold 1 --password-file password
expect 64 quorate key split --nodes 1,2,3 --key secret
expect 74 quorate key split --nodes 1,2,3 --key missing
: >empty-password
expect 77 quorate key split --nodes 1,2,3 --password-file empty-password
echo 'offline for years' >chosen-password
expect 0 quorate key split --nodes 1,2,3 --password-file chosen-password
expect 0 quorate key split --nodes 1,2,4 --key split/whole.key --password-file chosen-password --out flat
expect 0 test "$(field split.number flat/node-4.share)" = 2
expect 0 quorate key split --nodes 1,2,3 --key split/whole.key --password-file chosen-password --out nested --whole-key moved.key
expect 0 test -d nested/node-3
expect 0 quorate key split --nodes 1,2,3 --password-file chosen-password --number 7 --out seventh
expect 0 quorate key split --nodes 1,2,3 --password-file chosen-password --key seventh/whole.key --out eighth
expect 0 test "$(field split.number eighth/node-1.share)" = 8
expect 64 quorate key split --nodes 1,2,3 --out shares-1 --whole-key shares-1/whole.key
expect 64 quorate key split --nodes 1,2,3 --out shares-1 --whole-key moved.key
expect 0 quorate key split --nodes 1,2,3 --out shares-1 --whole-key whole.key --companion --json
cp stdout split-1.json
field whole_key_password >whole-password
threshold_key=$(field public_key_hash)
companion=$(field companion.public_key_hash)
expect 77 quorate key split --nodes 1,2,3 --out shares-2 --key whole.key --password-file wrong-password
expect 0 quorate key split --nodes 1,2,3 --out shares-2 --key whole.key --password-file whole-password --json
cp stdout split-2.json

# Importing and replacing shares
expect 64 quorate --config n1/node.toml key import --file shares-1/node-1
for round in 1 2; do
	for id in 1 2 3; do
		field shares.$((id - 1)).password split-$round.json >share-password-$round
		expect 0 quorate --config n$id/node.toml key import --file shares-$round/node-$id --password-file share-password-$round \
			--authorized-key $authorized_key
	done
done
expect 1 quorate --config n3/node.toml key import --file shares-1/node-3 --password-file share-password-1
expect 1 quorate --config n1/node.toml key import --file whole.key --password-file whole-password
expect 0 quorate --config n1/node.toml key enroll "$threshold_key" --companion "$companion" --chain $chain=100 --yes
expect 0 quorate --config n1/node.toml key trust "$threshold_key" "$companion" --authorized-key $authorized_key
expect 1 quorate --config n1/node.toml key trust $key --authorized-key $authorized_key
expect 1 quorate --config n1/node.toml key delete $key --yes
expect 0 quorate --config n1/node.toml key delete "$bls_key" --yes
expect 0 quorate --config n1/node.toml key disable "Hash: $companion" --yes
expect 0 quorate --config n1/node.toml key disable "$threshold_key" --yes

# Replacing a node
expect 0 quorate --config n1/node.toml cluster address 2 127.0.0.1:7102
expect 64 quorate --config n1/node.toml cluster address 2 0.0.0.0:7102
stop_node n3
expect 0 quorate watermarks export --data-dir n3/data --out disk-backup
configure 4
expect 0 quorate --config n4/node.toml init --join "${members[0]}"
member=$(grep -o '127[^ ]*#sha256:[^ ]*' stdout)
expect 0 quorate --config n4/node.toml key import --file secret
start_node n4
eventually quorate --config n1/node.toml key list
expect 0 quorate --config n1/node.toml cluster replace 3 "$member" --yes

# Recovering from a backup
configure 5
expect 0 quorate --config n5/node.toml init
member=$(grep -o '127[^ ]*#sha256:[^ ]*' stdout)
expect 0 quorate --config n5/node.toml key import --file secret
start_node n5
expect 0 quorate --config n5/node.toml cluster bootstrap --single "$member"
eventually quorate --config n5/node.toml key list
expect 1 quorate --config n5/node.toml cluster recover --watermarks backups/*.json --head http://127.0.0.1:8732 --yes
for id in 1 2 4; do
	stop_node n$id
done
expect 0 quorate --config n5/node.toml cluster recover --watermarks backups/*.json --head http://127.0.0.1:8732 --yes
expect 0 quorate --config n5/node.toml cluster forget 127.0.0.1:7103 --yes
expect 0 quorate --config n5/node.toml cluster forget --all --yes
stop_node n5

# Unattended installation
mkdir n6 n7 n8
expect 64 quorate --config n6/node.toml setup --address 127.0.0.6 --yes
expect 0 quorate --config n6/node.toml setup --address 127.0.0.6 --name paris --octez-node 127.0.0.1 --baker $key \
	--secret-key-file secret --authorized-key $authorized_key --yes
read -ra invitation < <(sed -n 's/.*quorate join //p' stdout)
expect 64 quorate --config n7/node.toml join 127.0.0.6 TYPO --address 127.0.0.7
expect 0 quorate --config n7/node.toml join "${invitation[@]}" --address 127.0.0.7 --name berlin
expect 0 quorate --config n8/node.toml join "${invitation[@]}" --address 127.0.0.8 --name ohio
eventually quorate --config n6/node.toml key check
expect 64 quorate --config n6/node.toml key add --yes
expect 0 quorate --config n6/node.toml key add --baker $key --yes
expect 0 quorate --config n6/node.toml invite --cancel

# Key rotation
expect 64 quorate --config n6/node.toml key rotate --generate
expect 0 quorate --config n6/node.toml key rotate new-keys --generate --password-file chosen-password --yes
expect 0 quorate --config n6/node.toml key rotate new-keys --password-file chosen-password --yes

# Guided recovery
mkdir n9
expect 0 quorate recover --help
expect 64 quorate --config n9/node.toml recover --address 127.0.0.9 --yes

# Checks on the baker host
eventually quorate check http://127.0.0.6:6732/$key
expect 0 quorate check --all 127.0.0.6:6732
expect 1 quorate check http://127.0.0.6:6732/$other_key
expect 1 quorate check http://127.0.0.1:9
expect 64 quorate check ftp://127.0.0.6
expect 1 quorate --config n5/node.toml check
expect 1 quorate --config n5/node.toml check --json
printed node_stopped
expect 0 quorate check --json http://127.0.0.6:6732/$key
expect 0 test "$(field ok)" = true
mkdir "$HOME/.tezos-client"
echo "[{\"name\": \"baker\", \"value\": \"$key\"}]" >"$HOME/.tezos-client/public_key_hashs"
cp secret_keys "$HOME/.tezos-client/"
expect 1 quorate check 127.0.0.6:6732
rm -r "$HOME/.tezos-client"
start_signatory 6741 $other_key
expect 0 quorate check --json http://127.0.0.6:6732/$key
printed unknown_signer
start_signatory 6740 $key
expect 1 quorate check http://127.0.0.6:6732/$key

# An active member cannot be erased, and a drill requires a running baker.
expect 1 quorate --config n7/node.toml erase --yes
expect 1 quorate --config n7/node.toml drill --yes
