#!/bin/bash
# An omitted option is never the dangerous choice, in any command. This node has a private address, because loopback is exempt from
# authentication.

chain=NetXdQprcVkpaWU
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
authorized_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9
echo edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh >secret
echo 'correct horse battery staple' >strong
echo a >weak
ip address add 10.0.0.1/32 dev lo
start_octez_node $key
mkdir n1 memory
mount -t tmpfs none memory

q=(quorate -c n1/node.toml)

# new_key CURVE stores a key on the node, and sets $new and $public.
new_key() {
	expect 0 "${q[@]}" key generate "$1" --json
	new=$(field public_key_hash)
	public=$(field public_key)
}

# has_setting KEY TEXT checks a line of the key's policy.
has_setting() {
	expect 0 "${q[@]}" key list
	awk -v key="$1" '/^tz/ { is_key = $1 == key } is_key' stdout | grep -q -- "$2" || fail "$1 lacks: $2"
}

# declare_key SETTINGS writes a keys file for $public.
declare_key() {
	printf '[[key]]\npublic_key = "%s"\nchains.%s = 2000\n%s\n' "$public" $chain "$1" >keys.toml
}

# repeat COMMAND... checks that a command that has already run succeeds again, and changes no key.
repeat() {
	"${q[@]}" key list >keys-before
	expect 0 "$@"
	"${q[@]}" key list >keys-after
	expect 0 diff keys-before keys-after
}

enroll_again() {
	expect 0 "${q[@]}" key disable "$1" --yes
	expect 0 "${q[@]}" key enroll "$1" --chain $chain=2000 --override-stop --yes
}

# Authorized keys
setup=(setup --address 10.0.0.1 --octez-node 127.0.0.1 --baker "$key" --secret-key-file secret --yes)
expect 64 "${q[@]}" "${setup[@]}"
printed 'connect --request-key'
expect 0 "${q[@]}" setup --no-key --yes
expect 64 "${q[@]}" key add --baker $key --yes
printed 'connect --request-key'
expect 64 "${q[@]}" key rotate first-keys --generate --password-file strong --yes
printed 'connect --request-key'
expect 64 "${q[@]}" key enroll $key --yes
printed 'connect --request-key'

expect 0 "${q[@]}" "${setup[@]}" --authorized-key $authorized_key
repeat "${q[@]}" "${setup[@]}"
repeat "${q[@]}" key add --baker $key --yes
repeat "${q[@]}" key enroll $key --yes
enroll_again $key
has_setting $key $authorized_key

expect 0 "${q[@]}" key rotate new-keys --generate --password-file strong --yes
repeat "${q[@]}" key rotate new-keys --generate --password-file strong --yes
expect 0 "${q[@]}" key list
expect 0 test "$(grep -c $authorized_key stdout)" = 3

new_key ed25519
declare_key ''
expect 64 "${q[@]}" key apply keys.toml --yes
printed 'authorized_keys = []'
in_terminal 0 "${q[*]} key enroll $new --chain $chain=2000" $authorized_key yes
repeat "${q[@]}" key enroll "$new" --chain $chain=2000 --yes
repeat "${q[@]}" key apply keys.toml --yes
has_setting "$new" $authorized_key

expect 0 "${q[@]}" status --json
expect 1 grep -q open_key <<<"$(cat stdout)"
declare_key 'authorized_keys = []'
expect 0 "${q[@]}" key apply keys.toml --yes
eventually sh -c "${q[*]} status --json | grep open_key"
enroll_again "$new"

# A key that the chain lists for our baker inherits its list, even in the commands that don't name a baker.
new_key ed25519
echo "$new" >consensus-key-of-$key
expect 0 "${q[@]}" key enroll "$new" --role consensus --yes
has_setting "$new" $authorized_key

# A tz3 key bakes like any other, whichever command enrolls it.
new_key p256
echo "$new" >"consensus-key-of-$new"
expect 0 "${q[@]}" key add --baker "$new" --authorized-key $authorized_key --yes
has_setting "$new" 'kinds: block'

new_key p256
expect 0 "${q[@]}" key enroll "$new" --authorized-key $authorized_key --yes
has_setting "$new" 'kinds: block'

new_key p256
declare_key "authorized_keys = ['$authorized_key']"
expect 0 "${q[@]}" key apply keys.toml --yes
has_setting "$new" 'kinds: block'

# One that was enrolled without blocks gets them only on request.
expect 0 "${q[@]}" key edit "$new" --remove-kind block --yes
expect 0 "${q[@]}" key apply keys.toml --yes
enroll_again "$new"
has_setting "$new" 'kinds: preattestation'
expect 0 "${q[@]}" key edit "$new" --add-kind block --yes
has_setting "$new" 'kinds: block'

# Offline copies
expect 77 "${q[@]}" key rotate other-keys --generate --password-file weak --yes
expect 64 "${q[@]}" key rotate memory/keys --generate --password-file strong --yes
expect 77 quorate key split --nodes 1,2,3 --password-file weak
expect 64 quorate key split --nodes 1,2,3 --password-file strong --out memory/split
expect 64 quorate key split --nodes 1,2,3 --whole-key memory/whole.key
expect 0 test -z "$(find memory other-keys split -type f 2>/dev/null)"

# A node whose octez-node is down, and one without any
new_key ed25519
echo "$new" >consensus-key-of-$key
sed -i '/^octez_node/s/:8732/:9/' n1/node.toml
expect 1 "${q[@]}" key enroll "$new" --head http://127.0.0.1:8732 --authorized-key none --yes
printed 'nobody would watch'
sed -i /^octez_node/d n1/node.toml
expect 64 "${q[@]}" key add --baker "$key" --octez-node 127.0.0.1 --authorized-key none --yes
expect 64 "${q[@]}" key enroll "$new" --head http://127.0.0.1:8732 --authorized-key none --yes
printed 'nobody would watch'
expect 0 "${q[@]}" key enroll "$new" --chain $chain=900 --authorized-key none --yes
expect 0 "${q[@]}" key disable "$new" --yes
expect 1 "${q[@]}" key enable "$new" --yes
printed --head
declare_key ''
expect 1 "${q[@]}" key apply keys.toml --override-stop --yes
printed --head
expect 0 "${q[@]}" key enable "$new" --head http://127.0.0.1:8732 --yes
printed 'nobody is watching'
has_setting "$new" 'from level 1030'
