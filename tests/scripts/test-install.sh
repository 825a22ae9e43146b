#!/bin/bash
# Installs Quorate with the commands of install.md or by-hand.md in the package, on three new Debian machines and one for the baker. The machines are containers
# with their own systemd and network. Then upgrades them to a newer package, if there is one, as docs/operations.md says. Needs root.
#
#   tests/scripts/test-install.sh setup|by-hand PACKAGE.deb [NEWER.deb]
set -euo pipefail
cd "$(dirname "$0")/../.."
way=$1
package=$(realpath "$2")
newer=${3:+$(realpath "$3")}
dir=$(mktemp -d "$CACHE/install.XXXXXX")
dpkg-deb --extract "$package" "$dir/package"
# Before version 0.3.0, install.md had the steps by hand.
page=$dir/package/usr/share/doc/quorate/$way.md
[ -e "$page" ] || page=${page%/*}/install.md
machines=(n1 n2 n3 baker)
# The containers are named after this process, so two runs do not disturb each other.
name() { echo "q$$-$1"; }
declare -A pid

clean_up() {
	kill "${head:-}" "${clock:-}" 2>/dev/null || true
	for machine in "${machines[@]}"; do
		kill -KILL "${pid[$machine]:-}" 2>/dev/null || true
	done
	sleep 1
	for machine in "${machines[@]}" switch; do
		ip netns delete "$(name "$machine")" 2>/dev/null || true
		find /sys/fs/cgroup -depth -type d -path "*/$(name "$machine")*" -exec rmdir {} + 2>/dev/null || true
	done
	rm -rf "$dir"
}
trap clean_up EXIT

# A new Debian system, from a copy that this function creates once.
new_debian() { # new_debian SUITE DIRECTORY
	local copy=$CACHE/debian-$1
	if [ ! -e "$copy" ]; then
		echo "downloading Debian $1"
		debootstrap --variant=minbase --include=adduser,curl,dbus,haproxy,iproute2,libstdc++6,systemd,systemd-sysv \
			"$1" "$copy.new" http://deb.debian.org/debian >"$dir/debootstrap.log" || { tail "$dir/debootstrap.log"; return 1; }
		chroot "$copy.new" systemctl disable haproxy >/dev/null 2>&1
		mv "$copy.new" "$copy"
	fi
	cp -a --reflink=auto "$copy" "$2"
}

connect() { # connect MACHINE ADDRESS
	ip netns add "$(name "$1")"
	ip -n "$(name switch)" link add "$1" type veth peer name host0 netns "$(name "$1")"
	ip -n "$(name switch)" link set "$1" master bridge up
	ip -n "$(name "$1")" address add "$2/24" dev host0
	ip -n "$(name "$1")" link set host0 up
	ip -n "$(name "$1")" link set lo up
}

boot() { # boot MACHINE
	(
		# Each machine needs its own control group.
		for controller in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
			[ -e "$controller/cgroup.procs" ] || continue
			mkdir -p "$controller/$(name "$1")"
			echo $BASHPID >"$controller/$(name "$1")/cgroup.procs"
		done
		exec systemd-nspawn --quiet --directory="$dir/$1" --machine="$(name "$1")" --register=no --keep-unit --boot \
			--network-namespace-path="/run/netns/$(name "$1")" >"$dir/$1.log" 2>&1 </dev/null
	) &
	local nspawn=$!
	for _ in $(seq 300); do
		pid[$1]=$(pgrep -P "$nspawn" -x systemd || true)
		if [ -n "${pid[$1]}" ] && on "$1" 'systemctl is-active --quiet multi-user.target' 2>/dev/null; then return; fi
		sleep 0.1
	done
	echo "machine $1 does not start:" >&2
	tail "$dir/$1.log" >&2
	return 1
}

on() { # on MACHINE COMMANDS
	nsenter --target "${pid[$1]}" --mount --uts --ipc --net --pid --cgroup -- \
		env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root HOST="${host[$1]}" MEMBERS="${members:-}" KEY="${key:-}" \
		REQUEST_KEY="${request_key:-}" HEAD=http://10.0.0.10:8732 YES=--yes bash -euc "cd /root; $2"
}

# The commands that follow the step N in the page. Fails if the page has no such step.
step() {
	awk -v step="**$1. " 'index($0, step) == 1 { found = 1 } found && /^```$/ { exit } found && inside { print } found && /^```sh$/ { inside = 1 }' \
		"$page" | grep .
}

started=$(date +%s)
declare -A host=([n1]=10.0.0.1 [n2]=10.0.0.2 [n3]=10.0.0.3 [baker]=10.0.0.10)
ip netns add "$(name switch)"
ip -n "$(name switch)" link add bridge type bridge
ip -n "$(name switch)" link set bridge up
for machine in "${machines[@]}"; do
	suite=bookworm
	[ "$machine" != n3 ] || suite=trixie
	new_debian $suite "$dir/$machine"
	connect "$machine" "${host[$machine]}"
	cp "$package" deploy/haproxy.cfg "$dir/$machine/root/"
	echo debian >"$dir/$machine/etc/hostname"
	boot "$machine"
done
echo "four machines run after $(($(date +%s) - started)) s; n3 has Debian 13, the others 12"
started=$(date +%s)

# A stand-in for the octez-node: the head of Mainnet.
mkdir -p "$dir/chain/chains/main/blocks/head"
while printf '{"chain_id":"NetXdQprcVkpaWU","level":1000,"timestamp":"%s"}' "$(date -u +%Y-%m-%dT%H:%M:%SZ)" >"$dir/header"; do
	mv "$dir/header" "$dir/chain/chains/main/blocks/head/header"
	sleep 5
done &
clock=$!
printf '{"bootstrapped":true,"sync_state":"synced"}' >"$dir/chain/chains/main/is_bootstrapped"
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
printf '{"active":{"pkh":"%s"}}' $key | install -D /dev/stdin "$dir/chain/chains/main/blocks/head/context/delegates/$key/consensus_key"
for level in $(seq 991 1000); do echo '[]' | install -D /dev/stdin "$dir/chain/chains/main/blocks/$level/operations/0"; done
ip netns exec "$(name baker)" python3 -m http.server --directory "$dir/chain" 8732 >/dev/null 2>&1 &
head=$!

follow() { # follow STEP MACHINE...: prints only errors; the output is in $dir/out
	local number=$1 input=/dev/null
	shift
	[ "$number" != 5 ] || input=$dir/secret
	for machine in "$@"; do
		on "$machine" "$(step "$number")" <"$input" >"$dir/out" 2>&1 || { echo "step $number fails on $machine:"; cat "$dir/out"; exit 1; }
		members+=$(grep -m 1 "^${host[$machine]}:7101#" "$dir/out" || true)' '
	done
}

echo 'unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh' >"$dir/secret"
members=
# The second account of octez's sandbox signs the requests.
request_key=edpktzNbDAUjUk697W7gYg2CRuBQjyPxbEg8dLccYYwKSKvkPvjtV9
request_secret=edsk39qAm1fiMjgmPkw1EgQYkMzkJezLNewd7PLNHTkr6w9XA2zdfo

by_hand() {
	for number in 1 2 3 4 5; do follow "$number" n1 n2 n3; done
	follow 6 baker
	follow 7 n1
	# Version 0.1.0 needed a moment for that.
	tail -n 1 "$dir/out" | grep '^1 of 3 nodes may fail now$' || [ -n "$newer" ]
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

# Types what a person types on n1, and copies the line to the others.
person() {
	answer 'your octez-node:' 10.0.0.10
	local asked machine
	asked=$(date +%s%3N)
	answer 'your baker \(' "$key"
	answer 'Its ping URL' later
	answer 'nothing is shown' "$(cat "$dir/secret")"
	answer 'Its public key' $request_key
	answer 'after a reboot' yes
	for machine in n2 n3; do on $machine "$(shown 'quorate join .*')" >&2 </dev/null; done
	answer 'machines yours' yes
	echo "$(shown '^1 of 3 nodes may fail now$'), $(($(date +%s%3N) - asked)) ms after the first question" >&2
}

with_setup() {
	follow 1 n1 n2 n3 baker
	on n1 '! runuser -u nobody quorate setup' 2>&1 | grep -x 'quorate: this needs root. Run: sudo quorate setup'
	touch "$dir/terminal"
	person | on n1 "script -qefc '$(step 2)' /dev/null" >"$dir/terminal"
	cat "$dir/terminal"
	if grep -q edsk "$dir/terminal"; then return 1; fi
	on baker "$(shown '^    (apt-get|curl|systemctl) .*')" >"$dir/out" 2>&1 || { cat "$dir/out"; return 1; }
}

if [ "$way" = setup ]; then with_setup; else by_hand; fi
echo "installed after $(($(date +%s) - started)) s"

sign() { # sign LEVEL: asks for an attestation through the load balancer
	local message signature
	message=137a06a770$(printf 'b5%.0s' $(seq 32))150000$(printf %08x "$1")00000000$(printf '5a%.0s' $(seq 32))
	signature=$(cd tests/manual/moving_in && python3 -Bc 'import octez, sys; print(octez.sign_request(sys.argv[1], sys.argv[2], bytes.fromhex(sys.argv[3])))' \
		"${signer:-$request_secret}" $key "$message")
	on baker "curl -fsS -H content-type:application/json -d '\"$message\"' ${url:-http://127.0.0.1:6732}/keys/$key?authentication=$signature" |
		grep -q '"signature":"edsig'
}
for _ in $(seq 50); do sign 1031 2>/dev/null && break || sleep 0.1; done
sign 1032
echo "the baker gets signatures"
if [ -z "$newer" ]; then
	if signer=$(cat "$dir/secret") sign 1033 2>/dev/null; then exit 1; fi
	echo "nobody else does"
fi

if [ "$way" = setup ]; then
	on baker 'quorate check'
	on n2 "$(on n2 '! quorate check' | grep 'quorate key edit') --yes >/dev/null 2>&1; quorate check --all"
	on n3 'systemctl stop quorate; echo damaged >/var/lib/quorate/identity; ! systemctl start quorate 2>/dev/null; ! quorate check' |
		grep -x ' *quorate invite'
	on n3 "$(on n1 'quorate invite n3 --yes')"
	echo "the same line has replaced a damaged node"
fi
kill $head $clock

# Signs one level after the other through the load balancer, until the upgrade is complete. Then signs once with each node.
bake() {
	local level=1033 node
	while [ -e "$dir/baking" ]; do
		sign $level || echo "level $level got no signature" >>"$dir/missed"
		level=$((level + 1))
		sleep 0.2 # levels may not rise faster than the chain for long
	done
	for node in 1 2 3; do
		url=http://10.0.0.$node:6732 sign $((level + node)) || echo "node $node does not sign" >>"$dir/missed"
	done
}

upgrade() { # upgrade N: the node N
	cp "$newer" "$dir/n$1/root/newer.deb"
	on "n$1" 'apt-get install -y ./newer.deb && systemctl restart quorate' >"$dir/out" 2>&1 || { cat "$dir/out"; return 1; }
	for _ in $(seq 300); do
		on "n$1" 'quorate cluster status' >"$dir/out" 2>&1 && tail -n 1 "$dir/out" | grep -q '^1 of 3 nodes may fail now$' && return
		sleep 0.1
	done
	cat "$dir/out"
	return 1
}

if [ -n "$newer" ]; then
	touch "$dir/baking" "$dir/missed"
	bake &
	baker=$!
	leader=$(on n1 'runuser -u quorate -- quorate cluster status' | sed -n 's/^leader: node \([0-9]\).*/\1/p')
	upgrade $((leader % 3 + 1))
	for _ in 2 3; do
		next=$(sed -n 's/.* on node \([0-9]\) next.*/\1/p' "$dir/out")
		upgrade "$next"
	done
	rm "$dir/baking"
	wait $baker
	if [ -s "$dir/missed" ]; then cat "$dir/missed"; exit 1; fi
	for machine in n1 n2 n3; do on "$machine" 'quorate --version'; done
	echo "every request was signed during the upgrade, and every node signs after it"
fi

level=1033
[ -z "$newer" ] || level=1933 # above those of the upgrade
kill -KILL "${pid[n1]}"
sign $level
echo "the baker gets signatures after a machine has failed"

on n2 'systemctl restart quorate'
sign $((level + 1))
on n3 'apt-get purge -y quorate >/dev/null 2>&1 && test -e /var/lib/quorate/identity'
echo "a purge of the package keeps the high watermarks"
