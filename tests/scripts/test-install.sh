#!/bin/bash
# Installs Quorate with the commands of install.md or manual-install.md in the package, on three new Debian machines and one for the baker. The machines are containers
# with their own systemd and network. Then upgrades them to a newer package, if there is one, as upgrade.md says. Needs root.
#
#   tests/scripts/test-install.sh packages|tezbake|container|firewalls PACKAGE.deb            install.md, with one way to run octez
#   tests/scripts/test-install.sh new-keys PACKAGE.deb                                        the whole manual, with test-life.sh
#   tests/scripts/test-install.sh manager PACKAGE.deb                                         new keys for octez-manager, with test-manager.sh
#   tests/scripts/test-install.sh by-hand PACKAGE.deb [NEWER.deb]
#
# `firewalls` has octez's packages, a firewall on each machine, and an HAProxy that is in use. `container` runs the baker in
# Podman, as baker-container.md describes. The ways in the first line import the key and replace all three nodes. Every way reboots the
# baker host with the old signer off.
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
way=$1
package=$(realpath "$2")
[ "$way" != new-keys ] || exec tests/scripts/test-life.sh "$package"
[ "$way" != manager ] || exec tests/scripts/test-manager.sh "$package"
newer=${3:+$(realpath "$3")}
. tests/scripts/machines.sh
dpkg-deb --extract "$package" "$dir/package"
manual=$dir/package/usr/share/doc/quorate
page=$manual/install.md
[ "$way" != by-hand ] || page=$manual/manual-install.md
healthy='^Fault tolerance: 1 node[.]$'

# Prints the first code block of step N, or fails if there is none. A step starts with a numbered heading.
step() {
	awk -v step="^## $1[.] " '$0 ~ step { found = 1 } found && /^```$/ { exit } found && inside { print } found && /^```sh$/ { inside = 1 }' \
		"$page" | grep .
}

create_machines
started=$(date +%s)

octez=${way/firewalls/packages}
install_octez "${octez/by-hand/packages}"

# Adds --yes to the commands that would prompt.
confirmed() { sed -E 's/quorate (key enroll|connect) /&--yes /'; }

follow() { # follow STEP MACHINE...: prints only errors; the output is in $dir/out
	local number=$1 input=/dev/null
	shift
	[ "$number" != 5 ] || input=$dir/secret
	for machine in "$@"; do
		on "$machine" "$(step "$number" | confirmed)" <"$input" >"$dir/out" 2>&1 || { echo "step $number fails on $machine:"; cat "$dir/out"; exit 1; }
		members+=$(grep -m 1 "^${host[$machine]}:7101#" "$dir/out" || true)' '
	done
}

members=

start_chain() {
	# The chain grows as that of Mainnet does, from the first level of the key on.
	on baker 'echo 1030 >/chain/level; echo 6 >/chain/seconds; systemctl restart octez-node'
}

# Afterward, this test requests the signatures itself.
reboot_and_stop_baker() {
	reboot_baker_host
	on baker '. /chain/way; systemctl stop $BAKER'
	unused_level=$(($(last_baked) + 5))
	on baker "echo $unused_level >/chain/level; rm /chain/seconds"
}

by_hand() {
	# The second account of octez's sandbox signs the requests.
	request_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9
	request_secret=unencrypted:edsk39qAm1fiMjgmPkw1EgQYkMzkJezLNewd7PLNHTkr6w9XA2zdfo
	client import secret key requests $request_secret
	follow 1 baker
	for number in 1 2 3 4 5; do follow "$number" n1 n2 n3; done
	follow 6 n1
	tail -n 1 "$dir/out" | grep "$healthy"
	follow 7 baker

	# During an upgrade, this test requests the signatures itself.
	[ -z "$newer" ] || return 0
	start_chain
	on baker '. /chain/way; timeout 120 systemctl restart $BAKER'
	eventually baker 'grep -q " quorate$" /chain/baked'
	move_key_offline
	reboot_and_stop_baker
}

shown() { # shown PATTERN: waits until the terminal of n1 shows this, and prints it
	for _ in $(seq 600); do
		sleep 0.1
		tr -d '\r' <"$dir/terminal" | grep -oE "$1" && return
	done
	cat "$dir/terminal" >&2
	return 1
}

answer() { shown "$1" >/dev/null && echo "$2"; }

container_step() { page=$manual/baker-container.md step "$1"; }
with_wallet_shell() { on baker "$(container_step 1)"$'\n'"$1"; }

create_request_key() {
	if [ "$way" = container ]; then
		with_wallet_shell "$(container_step 2)"
	else
		on baker "$(shown 'quorate connect --request-key') --yes"
	fi
}

connect_container() {
	if with_wallet_shell "$(container_step 3)" | tee "$dir/out"; then return 1; fi
	grep -E '^ +(install|octez-client) ' "$dir/out" | with_wallet_shell wallet_shell
	on baker '! quorate check' | grep 'Not connected yet'
	on baker '. /chain/way; systemctl start $BAKER'
	eventually baker 'grep -q " quorate$" /chain/baked'
	move_key_offline
	url=http://10.0.0.10:6732
}

# Moves n1, n2 and n3 to new machines, without running any command on the baker host.
replace_all_nodes() {
	local number old new
	for number in 1 2 3; do
		old=n$number new=n$((number + 3))
		machines+=("$new")
		create "$new"
		follow 1 "$new"
		on "$new" "$(on n$((number % 3 + 1)) "quorate invite ${host[$old]} --yes")"
		eventually "$new" "quorate cluster status | grep '$healthy'"
		timeout 60 sh -c "while grep -q ' ${host[$old]}:' '$dir/baker/etc/quorate/haproxy.cfg'; do sleep 1; done"
		kill -KILL "${pid[$old]}"
		pid[$old]=${pid[$new]} host[$old]=${host[$new]}
	done
	timeout 60 sh -c "until grep -qx '$(($(last_baked) + 2)) quorate' '$dir/baker/chain/baked'; do sleep 1; done"
	echo "the load balancer has followed the cluster to three new machines"
}

# Types what a person types on n1, and copies the line to the others.
person() {
	answer 'your octez-node:' 10.0.0.10
	local asked machine
	asked=$(date +%s%3N)
	answer 'your baker \(' "$key"
	answer 'Ping URL' later
	answer 'Which way' import
	answer '\(hidden\):' "$(cat "$dir/secret")"
	answer 'Authorized key \(' "$(create_request_key </dev/null)"
	answer 'after a reboot' yes
	for machine in n2 n3; do on $machine "$(shown 'quorate join .*')" >&2 </dev/null; done
	answer 'both of them yours' yes
	echo "$(shown "$healthy") Ready $(($(date +%s%3N) - asked)) ms after the first question" >&2
}

in_terminal() { # in_terminal MACHINE COMMAND: answers its question with yes
	# A command that has no question can exit before the answer, which must not count as its failure.
	{ (sleep 1 && echo yes) || true; } | on "$1" "script -qefc '$2' /dev/null"
}

connect_in_terminal() {
	# With tezbake, the secret key is in the signer's wallet, so `connect` has no copy to ask about.
	if [ "$way" = tezbake ]; then
		in_terminal baker "$1"
		return
	fi
	{ (sleep 1 && echo /media/usb && sleep 2 && echo yes) || true; } | on baker "script -qefc '$1' /dev/null"
}

# A script, or the commands for a container, leave the secret key in the wallet's backup.
move_key_offline() {
	local file
	file=$(on baker '! quorate check' | grep -oE -m 1 '/[^ ]*/before-quorate-1/secret_keys')
	on baker "shred -u $file"
}

# Only the peer and RPC rules from install.md, so that `connect` must report the baker's.
firewalls() {
	local machine
	for machine in "${machines[@]}"; do on "$machine" 'sed -i s/IPV6=yes/IPV6=no/ /etc/default/ufw; ufw logging off; ufw --force enable' >/dev/null; done
	for machine in n1 n2 n3; do on $machine "$(grep '^for .* port 7101' "$page")" >/dev/null; done
	on baker "$(grep '^for .* port 8732' "$page")" >/dev/null
	# For the replacement nodes.
	for machine in "${machines[@]}"; do on "$machine" 'ufw allow proto tcp from 10.0.0.4/30 to any port 7101,8732' >/dev/null; done
	on baker "printf 'frontend mine\n bind 127.0.0.1:6732\n http-request return status 200\n' >>/etc/haproxy/haproxy.cfg
		systemctl enable --quiet --now haproxy; sha256sum /etc/haproxy/haproxy.cfg >sum"
	url=http://127.0.0.1:6733
}

with_setup() {
	follow 1 n1 n2 n3 baker
	on n1 '! runuser -u nobody quorate setup' 2>&1 | grep 'Run: sudo quorate setup$'
	[ "$way" != firewalls ] || firewalls
	[ "$way" != tezbake ] || on baker "cp -a /bake-buddy/node/data/.tezos-client /bake-buddy/signer/data/.tezos-signer
		systemctl enable --quiet --now bb-default-signer-xtz-signer
		sed -i 's/unencrypted:edsk[^\"]*/remote:$key/' /bake-buddy/node/data/.tezos-client/secret_keys"
	touch "$dir/terminal"
	person | on n1 "script -qefc '$(step 2)' /dev/null" >"$dir/terminal"
	cat "$dir/terminal"
	if grep -q edsk "$dir/terminal"; then return 1; fi
	start_chain
	local line machine
	line=$(shown 'quorate connect 10.*')
	# A tired person opens the ports of one node, then those of the others.
	[ "$way" != firewalls ] || for some in n1 'n2 n3'; do
		if connect_in_terminal "$line" | tee "$dir/out"; then return 1; fi
		[ "$(grep -c 'ufw allow' "$dir/out")" = 1 ]
		for machine in $some; do on "$machine" "$(grep -o 'ufw allow.*7201' "$dir/out")"; done
	done
	if [ "$way" = container ]; then connect_container; else connect_in_terminal "$line"; fi
	eventually baker 'set -o pipefail; quorate check | grep "^Connected: "'
	request_secret=$(client show address quorate-requests -S | sed -n 's/^Secret Key: //p')
	for machine in n1 n2 n3; do in_terminal $machine "$(step 5)"; done
	on baker 'quorate check; [ ! -e sum ] || { sha256sum --check sum && curl -fsS 127.0.0.1:6732; }'
	replace_all_nodes
	on baker '! grep " old$" /chain/baked'
	require_lost_levels 0
	reboot_and_stop_baker
}

unused_level=1081
if [ "$way" = by-hand ]; then by_hand; else with_setup; fi
echo "installed after $(($(date +%s) - started)) s"

sign() { # sign LEVEL [ROUND]: asks for an attestation through the load balancer
	local message signature
	message=137a06a770$(printf 'b5%.0s' $(seq 32))150000$(printf %08x "$1" "${2:-0}")$(printf '5a%.0s' $(seq 32))
	signature=$(cd tests/octez && python3 -Bc 'import keys, sys; print(keys.sign_request(sys.argv[1], sys.argv[2], bytes.fromhex(sys.argv[3])))' \
		"${signer:-$request_secret}" $key "$message")
	on baker "curl -fsS -H content-type:application/json -d '\"$message\"' ${url:-http://127.0.0.1:6732}/keys/$key?authentication=$signature" |
		grep -q '"signature":"edsig'
}
for _ in $(seq 50); do sign $unused_level 2>/dev/null && break || sleep 0.1; done
sign $((unused_level + 1))
echo "the baker gets signatures"
if [ -z "$newer" ]; then
	if signer=$(cat "$dir/secret") sign $((unused_level + 2)) 2>/dev/null; then exit 1; fi
	echo "nobody else does"
fi

if [ "$way" = packages ]; then
	# The chain monitor needs a moment to reconnect after the reboot of the baker host.
	eventually n2 'quorate check --all'
	on n3 'systemctl stop quorate; echo damaged >/var/lib/quorate/identity; ! systemctl start quorate 2>/dev/null; ! quorate check' |
		grep -x ' *quorate invite'
	on n3 "$(on n1 "quorate invite ${host[n3]} --yes")"
	echo "the same line has replaced a damaged node"
fi
on baker 'systemctl stop octez-node'

# Signs one round after the other through the load balancer, until the upgrade is complete. Then signs once with each node.
bake() {
	local level=$((unused_level + 2)) round=0 node
	while [ -e "$dir/baking" ]; do
		sign $level $round || echo "round $round got no signature" >>"$dir/missed"
		round=$((round + 1))
	done
	echo "the baker has sent $round requests during the upgrade"
	for node in 1 2 3; do
		url=http://10.0.0.$node:6732 sign $((level + node)) || echo "node $node does not sign" >>"$dir/missed"
	done
}

upgrade() { # upgrade N: the node N
	cp "$newer" "$dir/n$1/root/newer.deb"
	on "n$1" 'apt-get install -y ./newer.deb && systemctl restart quorate' >"$dir/out" 2>&1 || { cat "$dir/out"; return 1; }
	for _ in $(seq 300); do
		on "n$1" 'quorate cluster status' >"$dir/out" 2>&1 && tail -n 1 "$dir/out" | grep -q "$healthy" && return
		sleep 0.1
	done
	cat "$dir/out"
	return 1
}

if [ -n "$newer" ]; then
	touch "$dir/baking" "$dir/missed"
	bake &
	baker=$!
	leader=$(on n1 'runuser -u quorate -- quorate cluster status --json' | python3 -c 'import json, sys; print(json.load(sys.stdin)["leader"])')
	upgrade $((leader % 3 + 1))
	for _ in 2 3; do
		next=$(tr -s '\n ' ' ' <"$dir/out" | grep -oP '[123](?= next,)') || { cat "$dir/out"; exit 1; }
		upgrade "$next"
	done
	rm "$dir/baking"
	wait $baker
	if [ -s "$dir/missed" ]; then cat "$dir/missed"; exit 1; fi
	for machine in n1 n2 n3; do on "$machine" 'quorate --version'; done
	echo "every request was signed during the upgrade, and every node signs after it"
	# The next step in CHANGELOG.md.
	cp "$newer" "$dir/baker/root/newer.deb"
	on baker '. /chain/way; systemctl stop $BAKER; systemctl start octez-node; apt-get install -y ./newer.deb >/dev/null 2>&1'
	# It ends with 1, because this test asks instead of the baker, which is off.
	on baker '! quorate connect $NODE --yes' >"$dir/out" 2>&1 && grep '^ok: .* test signature' "$dir/out" || { cat "$dir/out"; exit 1; }
	on baker 'systemctl stop octez-node haproxy'
	url=http://$(awk '$1 == "bind" { print $2; exit }' "$dir/baker/etc/quorate/haproxy.cfg")
fi

level=$((unused_level + 9))
kill -KILL "${pid[n1]}"
sign $level
echo "the baker gets signatures after a machine has failed"

on n2 'systemctl restart quorate'
sign $((level + 1))
on n3 'apt-get purge -y quorate 2>&1 && test -e /var/lib/quorate/identity' | grep "SECRET KEY was kept: .*$key"
echo "a purge of the package keeps the high watermarks"
on n3 "apt-get install -y ./$(basename "${newer:+newer.deb}" | grep . || basename "$package") >/dev/null 2>&1"
in_terminal n3 'quorate erase --yes'
on n3 '[ -z "$(ls -A /var/lib/quorate)" ]'
