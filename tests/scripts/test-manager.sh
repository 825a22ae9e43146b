#!/bin/bash
# Takes a baker from octez-manager through the migration to new keys, and then reboots its host. As in octez-manager's guide to
# Signatory, the wallet is empty: the baker names its key by address, and finds it through its default remote signer. Needs root.
#
#   tests/scripts/test-manager.sh PACKAGE.deb
set -Eeuo pipefail
cd "$(dirname "$0")/../.."
way=manager
package=$(realpath "$1")
more_packages=libsodium23,sudo
. tests/scripts/machines.sh
. tests/scripts/operator.sh
. tests/scripts/story.sh

settings=/etc/octez/instances/main/node.env
policy=/var/lib/octez/signatory/main/signatory.yaml
dependency=/etc/systemd/system/octez-baker@main.service.d/signer.conf

set_delegates() { on baker "sed -i /DELEGATES_ARGS/d $settings; echo OCTEZ_BAKER_DELEGATES_ARGS=$* >>$settings"; }
allow_in_signatory() { on baker "echo 'generic: [$*]' >$policy; chown octez $policy"; }
restart_signatory() {
	# The baker is bound to the signer, so it restarts too.
	type_in baker 'sudo systemctl restart octez-signatory@main'
	eventually baker 'curl -f 127.0.0.1:6732/authorized_keys'
}
restart_baker() { type_in baker 'sudo systemctl restart octez-baker@main'; }

bake_with_signatory() {
	on baker '. /chain/way; install -d -o octez /var/lib/octez/signatory/main; mv $WALLET/* /var/lib/octez/signatory/main'
	allow_in_signatory transaction
	printf '[Unit]\nBindsTo=octez-signatory@main.service\nAfter=octez-signatory@main.service\n' | install -D -m 644 /dev/stdin "$dir/baker$dependency"
	on baker "echo GLOBAL=-R http://127.0.0.1:6732 >>$settings; systemctl enable --quiet --now octez-signatory@main"
	set_delegates $key

	start_short_cycles
	on baker 'systemctl start octez-baker@main'
	eventually baker 'grep " old$" /chain/baked'
}

install_with_new_keys() {
	set_up_with_new_keys
	type_in baker "sudo $(printed n1 'quorate connect 10.*')" 1
	printed baker baker-host.md
	grep -q OCTEZ_BAKER_DELEGATES_ARGS "$manual/baker-host.md"

	aliases=$(screen baker | grep -oE 'quorate-tz4\w+' | sort -u | xargs)
	set_delegates "$key $aliases"
	restart_baker
	eventually baker 'set -o pipefail; quorate check | grep "Ready: your baker can use"'
}

activate() {
	local client_options='--endpoint $ENDPOINT -R http://127.0.0.1:6732' operations
	{ client "$(printed n1 'set consensus key for .*')" 2>&1 || true; } | grep -o "update_consensus_key' is not allowed"

	operations=$(sed -n '/^### Register the new keys/,/^### Retire/p' "$manual/install.md" | grep -oE 'update_\w+_key' | paste -sd ,)
	allow_in_signatory "transaction,$operations"
	restart_signatory
	register_keys "$dir/n1.screen"
	allow_in_signatory transaction
	restart_signatory

	require_calm "at level $(activation_level)"
	on baker '! quorate check | grep "turned off"'
	wait_for_level $(($(activation_level) + 1))
}

retire_old_signer() {
	eventually baker "set -o pipefail; quorate check | grep 'import secret key'"
	on baker "rm $dependency; systemctl daemon-reload"

	# The operator overlooks the first step, until the check fails.
	type_in baker 'sudo systemctl disable --now octez-signatory@main'
	on baker '! quorate check --json' | grep -o baker_names_unknown_key
	type_in baker 'sudo systemctl start octez-signatory@main'
	eventually baker 'curl -f 127.0.0.1:6732/authorized_keys'

	type_in baker 'sudo quorate check'
	type_in baker "sudo $(printed baker '\S*runuser .* import secret key .*')"
	type_in baker 'sudo systemctl stop octez-signatory@main'
	restart_baker
	# octez-manager pays the rewards of the first delegate.
	on baker "grep 'DELEGATES_ARGS=$key ' $settings"
}

create_machines
install_octez manager
bake_with_signatory

# Each restart of the baker may cost a level.
step install_with_new_keys 2 old
step activate 2
step retire_old_signer 1
reboot_baker_host
echo
cat "$dir/summary"
