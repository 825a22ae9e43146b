#!/bin/bash
# Runs deploy/ansible over SSH against fresh machines, while a mock baker attests. Needs root.
#
#   tests/scripts/test-ansible.sh new-keys|import PACKAGE.deb
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
way=$1
package=$(realpath "$2")
more_packages=needrestart,openssh-server,python3-apt,sudo
. tests/scripts/machines.sh

password='correct horse battery staple'
# The mock octez-node stands in for the monitoring service.
ping_secret=ping-secret-4f1c

allow_login() { # allow_login MACHINE
	add_admin "$1"
	on "$1" 'install -D -o admin /dev/stdin /home/admin/.ssh/authorized_keys' <"$dir/id.pub"
}

write_inventory() {
	sed -e "s|/path/to/quorate.deb|$package|; s|tz1[.][.][.]|$key|; /ohio:/a\\      quorate_voting_only: true" \
		deploy/ansible/inventory.example.yml >"$dir/inventory.yml"
	# One route lists its hosts by their addresses alone.
	[ "$way" != import ] || sed -i '/ansible_host:/d; s/ paris:/ 10.0.0.1:/; s/ berlin:/ 10.0.0.2:/; s/ ohio:/ 10.0.0.3:/; s/ baker:/ 10.0.0.10:/' "$dir/inventory.yml"
	{
		echo "quorate_heartbeat_url: http://10.0.0.10:8732/version?$ping_secret"
		if [ "$way" = import ]; then echo "quorate_secret_key: $(cat "$dir/secret")"; else echo "quorate_new_keys_password: $password"; fi
	} >"$dir/secrets.yml"
}

try_playbook() { # try_playbook OPTION...: the output is in $dir/run
	local status=0
	ip netns exec "$(name switch)" env LC_ALL=C.UTF-8 ANSIBLE_HOME="$dir/ansible" ANSIBLE_HOST_KEY_CHECKING=no \
		ANSIBLE_SSH_CONTROL_PATH_DIR="$dir/ssh" \
		ANSIBLE_SSH_ARGS="-F none -o UserKnownHostsFile=/dev/null -o ControlMaster=auto -o ControlPersist=5s" \
		ansible-playbook --verbose --user admin --private-key "$dir/id" --inventory "$dir/inventory.yml" \
		--extra-vars "@$dir/secrets.yml" "${site:-deploy/ansible/site.yml}" "$@" </dev/null >"$dir/run" 2>&1 || status=$?
	cat "$dir/run" >>"$dir/all-runs"
	return $status
}

fail() { cut -c 1-1500 "$dir/run" | tail -n 60; echo "$1" >&2; return 1; }
playbook() { try_playbook "$@" || fail 'the playbook failed'; }
require_no_change() { [ "$(grep -c ' changed=0 ' "$dir/run")" = "$(grep -c ' changed=' "$dir/run")" ] || fail 'the playbook changed something'; }

require_refusal() { # require_refusal TEXT OPTION...
	if try_playbook "${@:2}" || ! grep -q -e "$1" "$dir/run"; then fail "the playbook did not refuse with: $1"; fi
	require_no_change
}

reimage() { # reimage MACHINE
	on "$1" 'journalctl --no-pager' >>"$dir/journals"
	destroy "$1"
	create "$1"
	allow_login "$1"
	# The machine has a new hardware address.
	for machine in "${machines[@]}" switch; do ip -n "$(name "$machine")" neighbor flush all; done
}

cluster_id() { on "$1" 'quorate status --json' | grep -o '"cluster_id":"[0-9a-f]*"'; }
started_at() { on "$1" 'systemctl show --value -p ActiveEnterTimestampMonotonic quorate'; }

# Stops a first run just before it fetches the offline copy. Afterward, the inventory starts with a node that doesn't have it.
interrupt_and_reorder() {
	cp -r deploy/ansible "$dir/interrupted"
	echo '- fail: { msg: interrupted }' >"$dir/interrupted/tasks/offline-copy.yml"
	if site=$dir/interrupted/site.yml try_playbook -e quorate_create_cluster=true; then fail 'the playbook was not interrupted'; fi
	on n1 'test -e /etc/quorate/new-keys/secret_keys'

	sed -i '/paris:/,+1d; /ohio:/i\    paris:\n      ansible_host: 10.0.0.1' "$dir/inventory.yml"
	if try_playbook; then fail 'the playbook succeeded although the baker is not connected'; fi
	cmp "$dir"/new-keys-*/secret_keys "$dir/n1/etc/quorate/new-keys/secret_keys"
	rm -r "$dir"/new-keys-*
}

install_cluster() {
	require_refusal quorate_create_cluster=true
	playbook --check -e quorate_create_cluster=true
	for machine in "${machines[@]}"; do on "$machine" '! command -v quorate'; done

	bake_with_old_signer
	if [ "$way" = import ]; then on baker 'systemctl disable --quiet --now octez-signer'; else interrupt_and_reorder; fi
	playbook -e quorate_create_cluster=true

	if [ "$way" = new-keys ]; then
		grep -q encrypted: "$dir"/new-keys-*/secret_keys
		on n1 'test ! -e /etc/quorate/new-keys'
		register_keys "$dir"/new-keys-*/register.txt
	fi
	playbook -e quorate_create_cluster=true
	require_no_change

	timeout 600 sh -c "until grep -q ' quorate$' '$dir/baker/chain/baked'; do sleep 1; done"
	# An import waits ten levels for the old signer and observes thirty, besides Ansible's own time.
	if [ "$way" = new-keys ]; then require_lost_levels 1; else require_lost_levels 60; fi
	for machine in "${machines[@]}"; do eventually "$machine" 'quorate check'; done
	echo "the playbook has installed a cluster, and a second run changes nothing"
}

upgrade() {
	dpkg-deb --raw-extract "$package" "$dir/newer"
	sed -i '/^Version:/s/-1$/-2/' "$dir/newer/DEBIAN/control"
	dpkg-deb -Zgzip -z1 --build "$dir/newer" "$dir/newer.deb" >/dev/null
	sed -i "s|$package|$dir/newer.deb|" "$dir/inventory.yml"

	local -A before
	for machine in n1 n2 n3; do before[$machine]=$(started_at $machine); done
	# One node already has the package, as after an interrupted run.
	cp "$dir/newer.deb" "$dir/n2/root/"
	on n2 'dpkg --install newer.deb; needrestart -r a' >"$dir/out" 2>&1
	grep -q quorate.service "$dir/out"
	[ "$(started_at n2)" = "${before[n2]}" ]
	on n2 'quorate status | grep "has not been restarted"'

	playbook
	for machine in n1 n2 n3; do [ "$(started_at $machine)" != "${before[$machine]}" ]; done
	echo "the playbook has upgraded every node"
}

replace_first_node() {
	reimage n1
	require_refusal "Don't use --limit" --limit paris -e quorate_create_cluster=true
	playbook --check
	playbook -e quorate_create_cluster=true
	[ "$(cluster_id n1)" = "$(cluster_id n2)" ]
	on n3 '! find /var/lib/quorate -name "tz*" | grep .'
	playbook
	require_no_change
	echo "the playbook has replaced the first node"
}

respect_stops() {
	on n1 "quorate key disable $key --yes"
	require_refusal "$key.*is disabled" -e quorate_create_cluster=true
	on n1 'quorate status --json' | grep -q key_disabled

	on n2 'systemctl disable --quiet --now quorate'
	require_refusal 'perhaps on purpose' -e quorate_create_cluster=true

	reimage n1
	reimage n2
	require_refusal 'has no quorum' -e quorate_create_cluster=true
	reimage n3
	require_refusal 'follow recovery.md' -e quorate_create_cluster=true
	echo "the playbook lifts no safety stop, and creates no second cluster"
}

require_no_leak() {
	for machine in "${machines[@]}"; do on "$machine" 'journalctl --no-pager' >>"$dir/journals"; done
	grep -q 'quorate status --json' "$dir/journals"
	if grep -E "(ed|sp|p2|BL)e?sk[[:alnum:]]{20}|$password|$ping_secret|([0-9A-Z]{5}-){3}[0-9A-Z]{5}" "$dir/journals" "$dir/all-runs"; then return 1; fi
	echo "no secret is in a journal or in the playbook's output"
}

create_machines
ip -n "$(name switch)" address add 10.0.0.100/24 dev bridge
ssh-keygen -q -t ed25519 -N '' -f "$dir/id"
for machine in "${machines[@]}"; do allow_login "$machine"; done
install_octez packages
write_inventory

install_cluster
if [ "$way" = new-keys ]; then
	first_level=$(last_baked)
	upgrade
	replace_first_node
	require_lost_levels 0 "$first_level"

	on baker 'systemctl stop quorate-follow quorate-haproxy'
	require_refusal 'Run `quorate check` on this host'
	echo "the playbook fails while the baker is losing levels"
else
	respect_stops
fi
require_no_leak
