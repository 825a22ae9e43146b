#!/bin/bash
# Builds the container image, and runs compose.sh with podman. Needs root, but no image registry: all images are made from one Debian 13.
# Grafana is not in Debian, so an idle container takes its place.
#
#   tests/scripts/test-compose.sh [/IMAGE.tar]    with the image of `make dist` instead
set -euo pipefail
cd "$(dirname "$0")/../../deploy"
debian=$CACHE/debian-trixie-with-compose

if [ "${1:-}" != inside ]; then
	dir=$(mktemp -d "$CACHE/containers.XXXXXX")
	trap '[ $? = 0 ] || tail -n 30 "$dir"/*.log; rm -rf "$dir"' EXIT
	export dir CONTAINERS_CONF=$dir/containers.conf CONTAINERS_STORAGE_CONF=$dir/storage.conf
	# For machines that have the old control groups, or where podman must not raise limits.
	cat >"$CONTAINERS_CONF" <<-END
		[containers]
		default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
		[engine]
		runtime = "runc"
		cgroup_manager = "cgroupfs"
		events_logger = "file"
		[network]
		network_backend = "netavark"
		network_config_dir = "$dir/networks"
	END
	printf '[storage]\ndriver = "overlay"\ngraphroot = "%s"\nrunroot = "%s"\n' "$dir/images" "$dir/run" >"$CONTAINERS_STORAGE_CONF"

	mkdir "$dir/bin"
	image() { printf 'FROM debian:trixie-slim\n%s\n' "$2" | podman build --tag "$1" --file - "$dir/bin"; }
	echo 'building the images'
	# In a subshell, or the trap would print the log into itself.
	(
		if [ ! -e "$debian" ]; then
			debootstrap --variant=minbase --include=adduser,docker-compose,haproxy trixie "$dir/debian" http://deb.debian.org/debian
			cp "$(command -v prometheus)" "$dir/debian/usr/bin"
			mv "$dir/debian" "$debian"
		fi
		tar -C "$debian" -c . | podman import - docker.io/library/debian:trixie-slim
		if [ $# = 0 ]; then
			podman build --file Containerfile --tag quorate ../target/package
		else
			podman tag "$(podman load --quiet --input "$1" | sed 's/^Loaded image.*: //')" quorate
		fi
		image docker.io/library/haproxy:2.6 'CMD ["haproxy"]'
		image docker.io/prom/prometheus:v2.42.0 'ENTRYPOINT ["prometheus", "--config.file=/etc/prometheus/prometheus.yml"]'
		image docker.io/grafana/grafana:11.6.0 'CMD ["sleep", "infinity"]'
	) >"$dir/build.log" 2>&1
	# The containers get their own network and process ids, and end with this script.
	unshare --net --pid --mount-proc --fork --kill-child ../tests/scripts/test-compose.sh inside
	exit
fi

ip link set lo up
# Where podman remembers the addresses that are in use.
mount -t tmpfs tmpfs /run/containers
export PATH=$dir/bin:$PATH DOCKER_HOST=unix://$dir/podman.sock
# The image exists already.
printf '#!/bin/sh\n[ "$1" = build ] || { shift; exec %s "$@"; }\n' "$debian/usr/libexec/docker/cli-plugins/docker-compose" >"$dir/bin/docker"
chmod +x "$dir/bin/docker"
podman system service --time=0 "$DOCKER_HOST" >"$dir/podman.log" 2>&1 &
./compose.sh >"$dir/compose.log" 2>&1 &

wait_for_signatures() { # wait_for_signatures NUMBER
	for _ in $(seq 600); do
		if [ "$(grep -c '"signature":"edsig' "$dir/compose.log")" -ge "$1" ]; then return; fi
		sleep 0.1
	done
	docker compose logs n1 haproxy
	docker compose exec -T n1 quorate status
	return 1
}
wait_for_signatures 3
echo 'the cluster signs'
# As `kubectl cp` does.
docker compose exec -T n2 tar -C /etc/quorate -c node.toml | tar -t >/dev/null
docker compose kill n1 >/dev/null 2>&1
wait_for_signatures 10
echo 'the cluster signs without node 1'
curl -fsS 'http://localhost:9090/api/v1/query?query=quorate_ready' | grep -q '"instance":"n3:7201"'
echo 'Prometheus reads the nodes'
