#!/bin/bash
# The steps and checks that the stories with new keys share. Source it after operator.sh.
: "${dir:?}" "${package:?}" "${key:?}" "${cycle_levels:?}" "${machines:?}" "${host[baker]:?}"

nodes=(n1 n2 n3)
password='correct horse battery staple'
answers['Choose a password|Repeat the password']=$password

install_package() { # install_package MACHINE
	add_admin "$1"
	install -m 644 "$package" "$dir/$1/home/admin/"
	follow "$1" install 'apt-get install'
}

registered() { awk -v role="$1" '$1 == role { key = $2 } END { print key }' "$dir/baker/chain/registrations"; } # registered ROLE
baking_keys() { registered consensus && registered companion; }
activation_level() { echo $(($(tail -n 1 "$dir/baker/chain/registrations" | cut -d ' ' -f 3) * cycle_levels)); }

require_attestation() { # require_attestation SIGNER
	eventually baker "awk '\$1 > $(last_baked) && \$2 == \"$1\" && NF == 2' /chain/baked | grep ."
}

# Every check passes, and no node would raise an alert.
require_calm() { # require_calm TEXT_IN_THE_STATUS
	local machine
	for machine in "${nodes[@]}" baker; do eventually "$machine" "quorate check && quorate status | grep '$1'"; done
	for machine in "${nodes[@]}"; do on baker "curl -fsS -o /dev/null ${host[$machine]}:7201/baking"; done
}

step() { # step FUNCTION LOST_LEVELS_MAX [SIGNER_AFTERWARD]
	local first_level lost
	first_level=$(last_baked)
	: >"$dir/commands"
	echo "== $1"

	"$1"
	require_attestation "${3:-quorate}"
	[ $# = 3 ] || require_calm 'Quorate is signing'

	lost=$(require_lost_levels "$2" "$first_level") || { echo "$lost"; return 1; }
	echo "$1: $(wc -l <"$dir/commands") commands; $lost" | tee -a "$dir/summary"
}

set_up_with_new_keys() {
	local machine
	for machine in "${machines[@]}"; do install_package "$machine"; done
	follow baker install "sh -c 'echo net.ipv4"
	follow baker install '/lib/systemd/systemd-sysctl'
	on baker 'grep -qx 1 /proc/sys/net/ipv4/ip_nonlocal_bind'
	follow baker install 'quorate connect --request-key'

	answers+=(
		['your octez-node']=${host[baker]}
		['your baker \(']=$key
		['Ping URL']="http://${host[baker]}:8732/version?first"
		['Which way']=new
		['Directory for the copy']=/media/usb/first-keys
		['Authorized key']=$(printed baker 'edpk\w+')
	)
	joiners=(n2 n3)
	follow n1 install 'quorate setup'
	# shellcheck disable=SC2034 # operator.sh reads it.
	joiners=()
}
