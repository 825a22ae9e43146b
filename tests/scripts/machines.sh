#!/bin/bash
# Fresh Debian machines and a mock baker, for the tests that install the package. Each machine is a container with its own systemd and
# network. Source this file after setting `way` and `package`, and `more_packages` if the machines need any.
: "${way:?}" "${package:?}"
dir=$(mktemp -d "$CACHE/install.XXXXXX")
machines=(n1 n2 n3 baker)
# The containers are named after this process, so two runs do not disturb each other.
name() { echo "q$$-$1"; }
declare -A pid launcher
declare -A host=([n1]=10.0.0.1 [n2]=10.0.0.2 [n3]=10.0.0.3 [n4]=10.0.0.4 [n5]=10.0.0.5 [n6]=10.0.0.6 [baker]=10.0.0.10)
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
cycle_levels=15

clean_up() {
	rm -f "$dir/baking"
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
trap 'echo "failed at line $LINENO, called from: ${BASH_LINENO[*]}" >&2' ERR

# A new Debian system, from a copy that this function creates once.
new_debian() { # new_debian SUITE DIRECTORY [MORE,PACKAGES]
	local copy=$CACHE/debian-$1-with-ufw${3:+-${3//,/-}}
	if [ ! -e "$copy" ]; then
		echo "downloading Debian $1"
		debootstrap --variant=minbase --include=adduser,curl,dbus,haproxy,iproute2,libstdc++6,openssl,python3,systemd,systemd-sysv,ufw${3:+,$3} \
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
		# Each boot needs its own control group.
		for controller in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
			[ -e "$controller/cgroup.procs" ] || continue
			mkdir -p "$controller/$(name "$1")-$BASHPID"
			echo $BASHPID >"$controller/$(name "$1")-$BASHPID/cgroup.procs"
		done
		# The manual's sysctl and Podman's bridge need /proc/sys/net, which only affects this machine's network namespace.
		export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
		exec systemd-nspawn --quiet --directory="$dir/$1" --machine="$(name "$1")" --register=no --keep-unit --boot \
			--capability=CAP_NET_ADMIN --network-namespace-path="/run/netns/$(name "$1")" >"$dir/$1.log" 2>&1 </dev/null
	) &
	launcher[$1]=$!
	for _ in $(seq 300); do
		pid[$1]=$(pgrep -P "${launcher[$1]}" -x systemd || true)
		if [ -n "${pid[$1]}" ] && on "$1" 'systemctl is-active --quiet multi-user.target' 2>/dev/null; then return; fi
		sleep 0.1
	done
	echo "machine $1 does not start:" >&2
	tail "$dir/$1.log" >&2
	return 1
}

create() { # create MACHINE
	case $1-$way in
	n3-* | n6-* | *-life) new_debian trixie "$dir/$1" "${more_packages:-}" ;;
	baker-container) new_debian bookworm "$dir/$1" podman,crun,netavark ;;
	*) new_debian bookworm "$dir/$1" "${more_packages:-}" ;;
	esac
	connect "$1" "${host[$1]}"
	cp "$package" deploy/haproxy.cfg "$dir/$1/root/"
	cp -r tests/octez "$dir/$1/opt/stand-ins"
	chmod -R go+rX "$dir/$1/opt/stand-ins"
	echo debian >"$dir/$1/etc/hostname"
	boot "$1"
}

on() { # on MACHINE COMMANDS
	nsenter --target "${pid[$1]}" --mount --uts --ipc --net --pid --cgroup -- \
		env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root HOST="${host[$1]}" MEMBERS="${members:-}" KEY="${key:-}" \
		REQUEST_KEY="${request_key:-}" HEAD=http://10.0.0.10:8732 NODE=10.0.0.1 bash -euc "cd /root; $2"
}

add_admin() { # add_admin MACHINE: an ordinary user with sudo
	on "$1" "useradd --create-home admin; echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
		echo '127.0.0.1 localhost debian' >/etc/hosts"
}

destroy() { # destroy MACHINE
	on "$1" 'systemctl poweroff' || true
	timeout 120 tail --pid "${launcher[$1]}" -f /dev/null
	unset "pid[$1]"
	ip -n "$(name switch)" link delete "$1"
	ip netns delete "$(name "$1")"
	rm -rf "${dir:?}/$1"
}

create_machines() {
	local machine
	ip netns add "$(name switch)"
	ip -n "$(name switch)" link add bridge type bridge
	ip -n "$(name switch)" link set bridge up
	for machine in "${machines[@]}"; do create "$machine"; done
	echo "four machines run after $SECONDS s, with Debian $(cat "$dir"/*/etc/debian_version | xargs)"
}

eventually() { # eventually MACHINE COMMANDS: retries for two minutes
	local deadline=$((SECONDS + 120))
	until on "$1" "$2" >"$dir/out" 2>&1; do
		[ $SECONDS -lt $deadline ] || { echo "\`$2\` keeps failing on $1:"; cat "$dir/out"; return 1; }
		sleep 1
	done
}

last_baked() { tail -n 1 "$dir/baker/chain/baked" | cut -d ' ' -f 1; }

client() { on baker ". /chain/way; runuser -u \$BAKER_USER -- \$CLIENT --base-dir \$WALLET ${client_options:-} $*"; }

install_octez() { # install_octez WAY: the baker's wallet gets the secret key, which is also in $dir/secret
	echo 'unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh' >"$dir/secret"
	on baker "/opt/stand-ins/install.sh $1 $key --rpc-addr 10.0.0.10:8732; echo 1000 >/chain/level"
	on baker '. /chain/way; [ -d $WALLET ] || install -d -m 700 -o $BAKER_USER $WALLET'
	client import secret key baker "$(cat "$dir/secret")"
}

# Starts a chain on which new keys become active in minutes, and waits for its node and the old signer.
start_short_cycles() {
	on baker "echo $cycle_levels >/chain/cycle; echo 43200 >/chain/level; echo 6 >/chain/seconds; systemctl restart octez-node"
	eventually baker '. /chain/way; curl -f 127.0.0.1:6732/authorized_keys && curl -f $ENDPOINT/version'
}

# Starts baking with an octez-signer on the port that the load balancer prefers.
bake_with_old_signer() {
	printf '[Service]\nUser=tzsigner\nExecStart=/usr/bin/octez-signer launch http signer\n[Install]\nWantedBy=multi-user.target\n' \
		>"$dir/baker/etc/systemd/system/octez-signer.service"
	on baker "runuser -u tzsigner -- octez-signer import secret key baker $(cat "$dir/secret")
		systemctl enable --quiet --now octez-signer"
	start_short_cycles
	client import secret key baker "http://127.0.0.1:6732/$key" --force
	on baker 'systemctl start octez-baker'
	eventually baker 'grep " old$" /chain/baked'
}

register_keys() { # register_keys FILE: runs the octez-client commands that were printed there
	local words
	# Both keys must be registered in the same cycle.
	[ $(($(last_baked) % cycle_levels)) -lt $((cycle_levels - 2)) ] || wait_for_level $(($(last_baked) + 2))
	tr -d '\r' <"$1" | grep -oE 'set (companion|consensus) key for .*' | while read -r words; do client "$words" </dev/null >/dev/null; done
	on baker 'test -e /chain/pending-companion -a -e /chain/pending-consensus'
}

wait_for_level() { # wait_for_level LEVEL
	timeout 600 sh -c "until awk '\$1 >= $1' '$dir/baker/chain/baked' | grep -q .; do sleep 1; done"
}

require_lost_levels() { # require_lost_levels MAXIMUM [FIRST_LEVEL]
	awk -v maximum="$1" -v first="${2:-0}" '
		!first { first = $1 }
		$1 >= first && $2 != "lost:" && !seen[$1]++ { signed++ }
		END { levels = $1 - first + 1; print levels - signed, "of", levels, "levels were lost"; exit levels - signed > maximum }
	' "$dir/baker/chain/baked"
}

# A dependency on the old signer can stay hidden for as long as the baker keeps running.
reboot_baker_host() {
	on baker 'systemctl poweroff' || true
	timeout 120 tail --pid "${launcher[baker]}" -f /dev/null
	# The mock chain resumes from this level.
	echo $(($(last_baked) + 1)) >"$dir/baker/chain/level"
	: >"$dir/baker/chain/baked"
	boot baker
	eventually baker 'grep -q " quorate$" /chain/baked && quorate check'
	grep '^Connected: ' "$dir/out"
	on baker '! grep " old$" /chain/baked'
	on baker '! systemctl list-units --type=service --state=active | grep -E "signer|signatory"'
	echo "the baker has survived a reboot"
}
