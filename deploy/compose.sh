#!/bin/sh
# Starts compose.yaml, creates a cluster with a test key, and requests an attestation every second
# until you press Ctrl-C.
#
#   make deb && deploy/compose.sh
set -eu
cd "$(dirname "$0")"
# This is the publicly known `bootstrap1` key from the Tezos sandbox.
secret=unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx

on() { # on NODE ARGUMENTS
	node=$1
	shift
	docker compose exec -T "$node" quorate "$@"
}

docker build --file Containerfile --tag quorate ../target/package
docker compose up --detach
for node in n1 n2 n3; do
	until on "$node" status >/dev/null 2>&1; do sleep 1; done
	members="${members:-} $(on "$node" status | sed -n 's/^member: //p')"
done
for node in n1 n2 n3; do
	# $members is a list.
	# shellcheck disable=SC2086
	on "$node" cluster bootstrap $members
	echo "$secret" | on "$node" key import
done
on n1 key list | grep -q enabled || on n1 key enroll $key --any-chain-from "$(date +%s)" --authorized-key none --yes

echo 'Grafana: http://localhost:3000, status page: http://localhost:7201'
echo 'From deploy/, run `docker compose stop n1` to test failover, or `docker compose down --volumes` to delete everything.'
hash=$(printf 'b5%.0s' $(seq 32))
while sleep 1; do
	level=$(date +%s)
	message=137a06a770${hash}150000$(printf %08x "$level")00000000$hash
	curl --silent --show-error --json "\"$message\"" "http://localhost:6732/keys/$key" || true
done
