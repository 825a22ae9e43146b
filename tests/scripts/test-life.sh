#!/bin/bash
# Follows the manual through a baker's whole life, on Debian 13 and with sudo. Each step starts from the state that the previous one
# left, and takes its commands from the pages in the package or from Quorate's output. Needs root.
#
#   tests/scripts/test-life.sh PACKAGE.deb
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
way=life
package=$(realpath "$1")
more_packages=libsodium23,sudo
. tests/scripts/machines.sh
. tests/scripts/operator.sh
. tests/scripts/story.sh

install_with_new_keys() {
	set_up_with_new_keys
	type_in baker "sudo $(printed n1 'quorate connect 10.*')"
	follow baker install 'quorate check'
	printed baker 'Ready: your baker can use'

	on n1 '! runuser -u admin quorate status' 2>&1 | grep 'Run: sudo quorate status$'
	require_calm 'not registered on the chain yet'
}

activate() {
	local machine
	register_keys "$dir/n1.screen"
	require_calm "at level $(activation_level)"
	on baker 'systemctl is-active --quiet octez-signer && ! quorate check | grep "turned off"'
	# Between two levels, so that the baker doesn't notice.
	wait_for_level $(($(last_baked) + 1))
	on baker 'systemctl stop octez-signer; ! quorate check --json; systemctl start octez-signer' | grep -o current_signer_down

	wait_for_level $(($(activation_level) + 1))
	on baker "grep -x '$(($(activation_level) - 1)) old' /chain/baked && grep -x '$(activation_level) quorate' /chain/baked"
	follow baker install 'quorate check'
	type_in baker "sudo $(printed baker 'systemctl disable .*')"
	on baker '! systemctl is-active --quiet octez-signer'
	type_in baker 'sudo systemctl restart octez-baker'
	for machine in "${nodes[@]}"; do on "$machine" "! ls /var/lib/quorate/keys | grep $key"; done
}

replace_stolen_node() {
	destroy n3
	machines+=(n4) nodes=(n1 n2 n4)
	create n4
	install_package n4
	joiners=(n4)
	follow n1 replace-node 'quorate invite'
	joiners=()
}

set_ping_url() { # set_ping_url SECRET
	local machine
	for machine in "${nodes[@]}"; do
		follow "$machine" alerts 'quorate setup --heartbeat-url' "s|https://.*|http://10.0.0.10:8732/version?$1|"
	done
}

rotate_stolen_keys() {
	local stolen
	stolen=$(baking_keys)
	follow n1 key-rotation 'quorate key rotate'

	# The old signer has the manager key. The operator forgets the baker host, until the status points that out.
	on baker 'systemctl start octez-signer'
	eventually baker 'curl -f 127.0.0.1:6732/authorized_keys'
	register_keys "$dir/n1.screen"
	on baker 'systemctl stop octez-signer'
	eventually n2 'quorate status --json | grep baker_not_ready'
	type_in baker "sudo $(printed n1 'quorate connect 10.*')"

	# This restarts every node, none of which may forget that the baker is ready.
	set_ping_url second
	on n2 'quorate status --json | grep -qv baker_not_ready'

	wait_for_level $(($(activation_level) + 1))
	follow n1 key-rotation 'quorate key disable' "s/KEY COMPANION/${stolen//$'\n'/ }/"
}

start_octez_node() {
	# The first address stays, as the monitoring service's.
	on baker "ip address replace 10.0.0.10/32 dev host0
		sed -i 's/--rpc-addr 10.*/--rpc-addr 10.0.0.10:8732 --rpc-addr ${host[baker]}:8732/' /etc/systemd/system/octez-node.service
		systemctl daemon-reload; systemctl restart octez-node"
	eventually baker "curl -f ${host[baker]}:8732/version"
}

change_all_addresses() {
	local machine exit_code=1
	for machine in "${nodes[@]}" baker; do
		host[$machine]=10.0.0.$((${host[$machine]##*.} + 20))
		on "$machine" "ip address flush dev host0; ip address add ${host[$machine]}/24 dev host0"
		answers["[aA]ddress of $machine"]=${host[$machine]}
	done
	start_octez_node

	for machine in "${nodes[@]}"; do
		follow "$machine" maintenance 'quorate setup --octez-node' "s/ADDRESS/${host[baker]}/" $exit_code
		# Only the first node lacks a quorum.
		exit_code=0
	done
	follow baker maintenance 'quorate connect ADDRESS' "s/ADDRESS/${host[n1]}/"
}

recover_from_restored_snapshots() {
	local machine
	for machine in n2 n4; do
		on $machine 'systemctl stop quorate; cp -a /var/lib/quorate /var/snapshot; systemctl start quorate'
		require_calm 'Quorate is signing'
	done
	wait_for_level $(($(last_baked) + 2))
	for machine in n2 n4; do on $machine 'systemctl stop quorate; rm -r /var/lib/quorate; mv /var/snapshot /var/lib/quorate'; done
	for machine in n2 n4; do
		on $machine 'systemctl start quorate 2>/dev/null || true'
		eventually $machine 'systemctl is-failed quorate'
	done

	follow baker vm-snapshots 'systemctl stop'
	follow n2 vm-snapshots 'quorate check' '' 1
	printed n2 'quorate recover'
	# A recovery refuses a key that has attested in the last minute.
	sleep 70
	joiners=(n2 n4)
	follow n1 recovery 'quorate recover'
	joiners=()

	# The mock chain skips most of the hundred levels that a new cluster waits. They still count as lost.
	on baker "echo $(($(printed n1 'Signing starts at level [0-9]+' | tr -dc 0-9) - 5)) >/chain/next; mv /chain/next /chain/level"
	follow baker vm-snapshots 'systemctl start'
	follow baker recovery 'quorate connect ADDRESS' "s/ADDRESS/${host[n1]}/"
	follow n1 recovery 'quorate cluster forget --all'
}

replace_baker_host() {
	local machine baking_key authorized_key
	cp -a "$dir/baker/chain" "$dir/chain"
	destroy baker
	host[baker]=10.0.0.40
	create baker
	on baker "/opt/stand-ins/install.sh packages $key --rpc-addr ${host[baker]}:8732; install -d -m 700 -o tezos /var/tezos/.tezos-client"
	cp -a "$dir/chain" "$dir/baker/"
	start_octez_node
	for machine in "${nodes[@]}"; do on "$machine" 'ip neighbor flush all'; done

	install_package baker
	follow baker baker-host 'quorate connect --request-key'
	authorized_key=$(printed baker 'edpk\w+')
	for baking_key in $(baking_keys); do follow n1 baker-host 'quorate key edit' "s/PUBLIC_KEY/$authorized_key/; s/KEY/$baking_key/"; done
	for machine in "${nodes[@]}"; do follow "$machine" baker-host 'quorate setup --octez-node' "s/ADDRESS/${host[baker]}/"; done
	follow baker baker-host 'quorate connect ADDRESS --base-dir WALLET' \
		"s/ADDRESS/${host[n1]}/; s|WALLET|/var/tezos/.tezos-client|; s/KEY/$(registered consensus)/; s/COMPANION/$(registered companion)/" && return
	# It leaves this to the operator if the previous baker has attested in the last minute.
	type_in baker "sudo $(printed baker 'systemctl restart .*')"
}

reinstall_packages() {
	type_in n2 'sudo apt-get remove -y quorate'
	follow n2 install 'apt-get install'
	on n2 '! systemctl is-active --quiet quorate'
	type_in n2 "sudo $(printed n2 'quorate setup')"
	on n2 'systemctl start quorate-backup'

	type_in baker 'sudo apt-get purge -y quorate'
	printed baker 'quorate-haproxy.service was kept'
	on baker 'systemctl is-active --quiet quorate-haproxy'
	follow baker install 'apt-get install'
	on baker 'systemctl is-active --quiet quorate-follow'
}

follow_move_back() { # follow_move_back MACHINE TEXT [EXIT_CODE]: runs a block in a root shell, with the page's variables
	{
		block move-back 'Set these variables' | sed "s/^KEY=\S*/KEY=$(registered consensus)/; s/^COMPANION=\S*/COMPANION=$(registered companion)/"
		block move-back "$2"
	} >"$dir/$1/opt/block"
	type_in "$1" "sudo -i bash /opt/block # $2" "${3:-0}"
}

move_back() {
	local role old=var/tzsigner/.tezos-signer
	for role in consensus companion; do
		answers["Secret key of $(registered $role)"]=$(grep -A 1 $role "$dir/n1/media/usb/new-keys/secret_keys" | grep -oE 'encrypted:\w+')
	done
	printf '[Service]\nUser=tzsigner\nExecStart=/usr/bin/%s\n[Install]\nWantedBy=multi-user.target\n' "$(quote move-back 'octez-signer --password-filename')" \
		>"$dir/baker/etc/systemd/system/octez-signer.service"

	# A wrong password shows while Quorate is still signing.
	answers['^Password']=mistyped
	follow_move_back baker '## 1.' 1
	answers['^Password']=$password
	follow_move_back baker '## 1.'
	require_attestation quorate

	follow_move_back baker '## 2.'
	follow_move_back n1 '## 3.'
	follow_move_back n1 '## 4.'
	cp "$dir/n1/$old"/*_high_watermarks "$dir/baker/$old/"
	follow_move_back baker '## 5.'
}

uninstall() {
	local machine
	follow baker uninstall 'systemctl disable'
	follow baker uninstall 'rm '
	follow baker uninstall 'apt-get purge' 's/$/ -y/'
	on baker '! find /etc/systemd -name "quorate*" | grep .'

	for machine in "${nodes[@]}"; do
		follow "$machine" uninstall 'quorate erase'
		follow "$machine" uninstall 'apt-get purge' 's/$/ -y/'
		on "$machine" '! grep -rls BLesk /etc /var/lib/quorate* | grep .'
	done
}

create_machines
install_octez packages
bake_with_old_signer

# Each restart of the baker may cost a level.
step install_with_new_keys 1 old
step activate 1
reboot_baker_host
require_calm 'Quorate is signing'
step replace_stolen_node 0
step rotate_stolen_keys 1
step change_all_addresses 25
step recover_from_restored_snapshots 140
step replace_baker_host 25
step reinstall_packages 0
step move_back 5 old
step uninstall 0 old
echo
cat "$dir/summary"
