#!/bin/sh
# Builds the Podman image `octez` from the mocks and this machine's Python, so that no registry is needed.
#
#   image.sh UID
set -eu
here=$(dirname "$(realpath "$0")")

# The machine is itself a container, without a keyring or control groups to delegate.
cat >/etc/containers/containers.conf <<-END
	[containers]
	cgroups = "disabled"
	keyring = false
	default_sysctls = []
	default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
	[engine]
	runtime = "crun"
	cgroup_manager = "cgroupfs"
	events_logger = "file"
	[network]
	network_backend = "netavark"
END
printf '[storage]\ndriver = "vfs"\ngraphroot = "/var/lib/containers"\nrunroot = "/run/containers"\n' >/etc/containers/storage.conf

root=$(mktemp -d)
uid=$1
set -- /bin/sh /usr/bin/install /usr/bin/openssl /usr/bin/python3
ldd "$@" /usr/lib/python3.*/lib-dynload/*.so | grep -oP '/\S+(?= \()' | sort -u | xargs cp -L --parents -t "$root"
cp -rL --parents "$@" /usr/lib/python3.* "$here" "$root"
for name in client baker; do ln -s "$here/main.py" "$root/usr/bin/octez-$name"; done
chmod 755 "$root"
mkdir -m 1777 "$root/tmp"
tar -C "$root" -c . | podman import --quiet --change "USER $uid" - localhost/octez >/dev/null
rm -r "$root"
