#!/bin/bash
# Runs a command against a temporary Kubernetes cluster with three workers. Needs root, but no image
# registry: each worker has IMAGE.tar and an image named `busybox:local`, which also stands in for
# HAProxy's.
#
#   tests/scripts/with-kubernetes.sh IMAGE.tar COMMAND...    use `bash` to explore with kubectl
#
# The cluster runs in its own network, mount and PID namespaces, so it has no route to the outside
# and stops when the command exits. It doesn't enforce network policies. This script has only been
# run on Debian 12 with cgroup v1, so its cgroup v2 support is untested.
set -euo pipefail
export CACHE=${CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/quorate}
version=1.34.3
tools=$CACHE/tools/kubernetes-$version
workers=(1 2 3)
# Worker N has the address 10.0.0.N, and its pods are in 10.1.N.0/24.
control_plane=10.0.0.10

# Debian's packages are only unpacked, because installing containerd would start a system service.
download_tools() {
	[ ! -e "$tools/debian" ] || return 0
	echo "downloading Kubernetes $version"
	rm -rf "$tools"
	micromamba create --quiet --yes --prefix "$tools" --override-channels --channel conda-forge \
		kubernetes-{server,client}=$version etcd=3.4.16 coredns=1.8.4
	(cd "$dir" && apt-get download -qq -o APT::Sandbox::User=root busybox-static containerd runc \
		containernetworking-plugins nftables libnftables1 libnftnl11 libjansson4 libedit2)
	for package in "$dir"/*.deb; do dpkg-deb --extract "$package" "$dir/debian"; done
	mv "$dir/debian" "$tools"
}

# This image also serves as the pause container of every pod.
build_busybox_image() (
	mkdir -p "$dir/busybox/bin"
	cd "$dir/busybox"
	cp "$(command -v busybox)" bin
	for tool in grep sed sh sleep timeout wget; do ln -s busybox bin/$tool; done
	cp /usr/sbin/haproxy bin
	# Without its cache, the loader would miss any library outside the default directories.
	ldd bin/haproxy | grep -o '/[^ ]*' | xargs cp --parents --target-directory . /etc/ld.so.cache
	tar -cf layer.tar ./*/
	cat >config.json <<-END
		{"architecture": "$(dpkg --print-architecture)", "os": "linux",
		 "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "1d"]},
		 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c -64)"]}}
	END
	echo '[{"Config": "config.json", "RepoTags": ["busybox:local", "haproxy:2.6"], "Layers": ["layer.tar"]}]' >manifest.json
	tar -cf ../busybox.tar config.json manifest.json layer.tar
)

daemon() { "$@" >"$dir/$HOSTNAME-$1.log" 2>&1 & }

retry() {
	local deadline=$((SECONDS + 180))
	until "$@" >"$dir/$HOSTNAME-retry.log" 2>&1; do
		[ $SECONDS -lt $deadline ] || { echo "timed out: $*" >&2 && return 1; }
		sleep 1
	done
}

has_cgroup_v2() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

# Prints the cluster's cgroup in each hierarchy.
cgroups() {
	if has_cgroup_v2; then
		echo "/sys/fs/cgroup/${dir##*/}"
	else
		sed -nE "s|^[0-9]+:(name=)?([^:]+):(.*)|/sys/fs/cgroup/\2\3/${dir##*/}|p" /proc/self/cgroup
	fi
}

create_cgroup() {
	mkdir "$1"
	# In cgroup v1, a new cpuset is empty and accepts no processes.
	if [[ $1 = */cpuset/* ]]; then cp "$1"/../cpuset.{cpus,mems} "$1"; fi
}

# Replaces /sys with a read-only one, in which the kubelet sees only its own worker's cgroups.
hide_host_cgroups() {
	local v2=false
	if has_cgroup_v2; then v2=true; fi
	umount --lazy /sys
	mount -t sysfs -o ro sysfs /sys
	if $v2; then
		mount -t cgroup2 cgroup2 /sys/fs/cgroup
		# A cgroup that contains processes can't delegate its controllers.
		mkdir /sys/fs/cgroup/daemons
		echo $$ >/sys/fs/cgroup/daemons/cgroup.procs
		return
	fi
	mount -t tmpfs tmpfs /sys/fs/cgroup
	while IFS=: read -r _ controllers _; do
		[ -z "$controllers" ] || mount --mkdir -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/${controllers#name=}"
	done </proc/self/cgroup
}

# Leaves only the settings of the network namespace writable. The kubelet insists on several
# host-wide values, so it reads those from ordinary files.
protect_kernel_settings() {
	mount --bind /proc/sys /proc/sys
	mount --bind /proc/sys/net /proc/sys/net
	mount -o remount,bind,ro /proc/sys
	for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
		kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
		echo "${setting#*=}" >"$dir/${setting##*/}"
		mount --bind "$dir/${setting##*/}" "/proc/sys/${setting%=*}"
	done
}

# All components share one self-signed administrator certificate.
start_control_plane() {
	openssl req -x509 -newkey rsa:2048 -nodes -subj /O=system:masters/CN=admin \
		-addext "subjectAltName=IP:$control_plane" -keyout "$dir/key" -out "$dir/cert" 2>/dev/null
	cat >"$KUBECONFIG" <<-END
		clusters: [{ name: test, cluster: { server: "https://$control_plane:6443", certificate-authority: cert } }]
		users: [{ name: admin, user: { client-certificate: cert, client-key: key } }]
		contexts: [{ name: test, context: { cluster: test, user: admin } }]
		current-context: test
	END
	daemon etcd --data-dir /run/etcd
	daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $control_plane \
		--service-cluster-ip-range 10.2.0.0/24 --service-account-issuer https://kubernetes \
		--{tls-cert-file,client-ca-file,kubelet-client-certificate}="$dir/cert" \
		--{tls-private-key-file,kubelet-client-key,service-account-{,signing-}key-file}="$dir/key" \
		--kubelet-preferred-address-types InternalIP
	retry kubectl get --raw /readyz
	daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --flex-volume-plugin-dir /run/flex
	daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
	# Cache records as a typical cluster does, so that peers see a restarted pod's old address.
	cat >"$dir/Corefile" <<-END
		. {
		  kubernetes cluster.local {
		    kubeconfig "$KUBECONFIG" test
		    ttl 30
		  }
		  cache 30
		}
	END
	daemon coredns -conf "$dir/Corefile"
}

start_worker() { # start_worker NUMBER
	ip netns add "worker$1"
	ip link add "worker$1" master lan up type veth peer eth0 netns "worker$1"
	ip route add "10.1.$1.0/24" via "10.0.0.$1"
	(
		for cgroup in $(cgroups); do
			create_cgroup "$cgroup/worker$1"
			echo $BASHPID >"$cgroup/worker$1/cgroup.procs"
		done
		exec nsenter --net="/run/netns/worker$1" unshare --mount --uts --cgroup "$0" --worker "$1"
	) >"$dir/worker$1.log" 2>&1 &
	for volume in a b; do create_volume "worker$1" $volume; done
}

# Unlike a `hostPath` volume, a `local` volume honors `fsGroup`, as block storage does.
create_volume() { # create_volume WORKER NAME
	mkdir -p "$dir/$1/lib/volumes/$2/lost+found"
	kubectl apply -f - >/dev/null <<-END
		apiVersion: storage.k8s.io/v1
		kind: StorageClass
		metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
		provisioner: kubernetes.io/no-provisioner
		volumeBindingMode: WaitForFirstConsumer
		---
		apiVersion: v1
		kind: PersistentVolume
		metadata: { name: $1-$2 }
		spec:
		  storageClassName: local
		  capacity: { storage: 10Gi }
		  accessModes: [ReadWriteOnce]
		  local: { path: /var/lib/volumes/$2 }
		  nodeAffinity:
		    required:
		      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [$1] }] }]
	END
}

run_worker() { # run_worker NUMBER
	HOSTNAME=worker$1
	hostname "$HOSTNAME"
	hide_host_cgroups
	mkdir -p "$dir/$HOSTNAME"/{lib,log}
	mount --bind "$dir/$HOSTNAME/lib" /var/lib
	mount --bind "$dir/$HOSTNAME/log" /var/log
	mount -t tmpfs tmpfs /run
	mount --make-rshared /

	ip link set lo up
	ip link set eth0 up
	ip address add "10.0.0.$1/24" dev eth0
	ip route add default via $control_plane
	echo 1 >/proc/sys/net/ipv4/ip_forward
	mkdir /run/cni
	cat >/run/cni/pods.conf <<-END
		{"cniVersion": "1.0.0", "name": "pods", "type": "ptp",
		 "ipam": {"type": "host-local", "subnet": "10.1.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
	END

	cat >/run/containerd.toml <<-END
		version = 2
		disabled_plugins = ["io.containerd.internal.v1.opt"]
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "busybox:local"
		restrict_oom_score_adj = true
		disable_apparmor = true
		cni = { bin_dir = "$tools/debian/usr/lib/cni", conf_dir = "/run/cni" }
	END
	daemon containerd --config /run/containerd.toml
	for archive in "$dir"/*.tar; do retry ctr --namespace k8s.io images import "$archive"; done

	cat >/run/kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		authentication: { x509: { clientCAFile: "$dir/cert" } }
		clusterDNS: [$control_plane]
		clusterDomain: cluster.local
		resolvConf: ""
		volumePluginDir: /run/flex
		makeIPTablesUtilChains: false
		protectKernelDefaults: true
		oomScoreAdj: 0
		# Ignore the host's swap and disk usage.
		failSwapOn: false
		evictionHard: { memory.available: 100Mi }
		imageGCHighThresholdPercent: 100
	END
	daemon kubelet --kubeconfig "$KUBECONFIG" --config /run/kubelet.yaml --node-ip "10.0.0.$1"
	retry kubectl get node "$HOSTNAME"
	# The size of the connection tracking table is a host-wide setting, and 0 leaves it alone.
	LD_LIBRARY_PATH=$tools/debian/usr/lib/$(uname -m)-linux-gnu daemon kube-proxy \
		--kubeconfig "$KUBECONFIG" --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0
	wait
}

run_cluster() { # run_cluster COMMAND...
	echo 'starting Kubernetes'
	mount -t tmpfs tmpfs /run
	protect_kernel_settings
	ip link set lo up
	ip link add lan address 02:00:00:00:00:10 up type bridge
	ip address add $control_plane/24 dev lan
	echo 1 >/proc/sys/net/ipv4/ip_forward
	start_control_plane
	for worker in "${workers[@]}"; do start_worker "$worker"; done
	retry kubectl wait --for=condition=Ready node "${workers[@]/#/worker}"
	retry kubectl get serviceaccount default
	touch "$dir/started"
	"$@"
}

clean_up() {
	[ -e "$dir/started" ] || tail -n 10 "$dir"/*.log || true
	for cgroup in $(cgroups); do
		[ ! -e "$cgroup" ] || retry find "$cgroup" -type d -delete
	done
	rm -rf "$dir"
}

case $1 in
--worker) run_worker "$2" ;;
--cluster) run_cluster "${@:2}" ;;
*)
	mkdir -p "$CACHE"
	dir=$(mktemp -d "$CACHE/kubernetes.XXXXXX")
	trap clean_up EXIT
	download_tools
	export dir KUBECONFIG=$dir/kubeconfig KUBECACHEDIR=$dir/kubectl NO_PROXY='*'
	PATH=$tools/bin:$tools/debian/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:$PATH
	cp "$1" "$dir/image.tar"
	build_busybox_image
	for cgroup in $(cgroups); do
		create_cgroup "$cgroup"
		if has_cgroup_v2; then sed -E 's/\w+/+&/g' "$cgroup/cgroup.controllers" >"$cgroup/cgroup.subtree_control"; fi
	done
	unshare --net --ipc --pid --mount-proc --fork --kill-child "$0" --cluster "${@:2}"
	;;
esac
