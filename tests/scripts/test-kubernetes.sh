#!/bin/bash
# Deploys kubernetes.yaml with the commands in docs/setups/kubernetes.md, and then restarts, evicts and
# replaces pods while a mock baker signs through the Service. A second one uses the sidecar while
# pods lose their packets. Needs root.
#
#   tests/scripts/test-kubernetes.sh IMAGE.tar    the image from `make dist`
set -euo pipefail
shopt -s inherit_errexit
root=$(cd "$(dirname "$0")/../.." && pwd)

if [ "${1:-}" != inside ]; then
	[ -f "${1:-}" ] || { echo 'cannot find the container image; run `make dist` first' >&2 && exit 1; }
	image=$(tar -xOf "$1" manifest.json | jq -r '.[0].RepoTags[0]')
	exec "$root/tests/scripts/with-kubernetes.sh" "$1" "$0" inside "$image"
fi

image=$2
pods=(quorate-{0,1,2})
# This is the publicly known `bootstrap1` key from the Tezos sandbox.
secret=unencrypted:edsk3gUfUPyBSfrS9CCgmCiQsTCHGkviBDusMxDJstFtojtc1zcpsh
key=tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx
# The pod of the mock baker that is currently signing.
baker=baker
# `attest LEVEL PAYLOAD` prints the response to one request, and never retries. After four
# seconds, a real baker would have lost the level.
attest='attest() {
	timeout 4 wget -qO- --header "Content-Type: application/json" "http://$SIGNER:6732/keys/$KEY" \
		--post-data "$(printf \"137a06a770%064d150000%08x00000000%064d\" 0 "$1" "$2")" 2>&1
}'

step() { echo "$1" >&3; }

fail() { echo "failed: $1" >&2 && exit 1; }

diagnose() {
	set +e
	kubectl get pods --output wide
	kubectl logs --selector app=quorate --prefix --tail 10
	kubectl logs "$baker" --all-containers --ignore-errors --timestamps | grep -v edsig | tail
	tail -n 30 test.log
}

wait_until() {
	local deadline=$((SECONDS + 180))
	until "$@"; do
		[ $SECONDS -lt $deadline ] || fail "timed out waiting until $*"
		sleep 2
	done
}

# Answers the prompts of the manual's interactive commands.
kubectl() {
	case $* in
	*'key import') command kubectl "$@" <<<$secret ;;
	*'cluster replace'*) command kubectl "$@" --yes ;;
	*) command kubectl "$@" ;;
	esac
}

# Runs the manual's code block that contains the given text.
follow_manual() {
	local block
	block=$(awk -v RS='```' -v text="$1" 'sub(/^sh\n/, "") && /kubectl/ && index($0, text)' "$root/docs/setups/kubernetes.md")
	[ -n "$block" ] || fail "docs/setups/kubernetes.md has no commands that contain '$1'"
	eval "$block"
}

is_fault_tolerant() { [[ $(kubectl exec quorate-0 -- quorate status) = *'Fault tolerance: 1 node'* ]]; }

leader() {
	kubectl exec quorate-0 -- quorate cluster status | awk '$4 == "leader" { sub(/\..*/, "", $3); print $3 }'
}

# The selector spares the mock baker.
drain() { kubectl drain --delete-emptydir-data --pod-selector app=quorate "$@"; }

signatures() { kubectl logs "$baker" | grep -c '"signature":"edsig' || true; }

has_signed() { [ "$(signatures)" -ge "$1" ]; }

expect_signatures() { wait_until has_signed $(($(signatures) + 10)); }

expect_recovery() {
	wait_until kubectl wait --for=condition=Ready pod "${pods[@]}"
	wait_until is_fault_tolerant
	expect_signatures
}

expect_no_failed_requests() {
	expect_recovery
	kubectl logs "$baker" >baker.log
	if grep -v '"signature":"edsig' baker.log; then fail 'the baker did not receive every signature'; fi
}

# Runs a command while every packet from or to a pod vanishes, as if its worker had lost power.
without_packets() { # without_packets POD COMMAND...
	local address nft
	address=$(kubectl get pod "$1" --output 'jsonpath={.status.podIP}')
	nft=(nsenter --net="/run/netns/$(kubectl get pod "$1" --output 'jsonpath={.spec.nodeName}')" /usr/sbin/nft)
	"${nft[@]}" -f - <<-END
		table ip outage {
		  chain sent { type filter hook prerouting priority 0; ip saddr $address drop; }
		  chain received { type filter hook postrouting priority 0; ip daddr $address drop; }
		}
	END
	# This proves that the fault has taken effect.
	kubectl wait --for=condition=Ready=false pod "$1"
	"${@:2}"
	"${nft[@]}" delete table ip outage
}

# The cluster has a private /run, which disappears with it.
mkdir -p /run/test/deploy
cd /run/test
exec 3>&1 >test.log 2>&1 </dev/null
trap '[ $? = 0 ] || diagnose >&3 2>&3' EXIT

step 'installing Quorate'
kubectl label namespace default pod-security.kubernetes.io/warn=restricted
# There is no octez-node here. Naming another chain keeps its absence from holding up the key.
sed -e "s|image: quorate$|image: $image|" -e 's|OCTEZ_NODE, value: ""|OCTEZ_NODE, value: "NetXnHfVqm9iesp=http://127.0.0.1:9"|' \
	"$root/deploy/kubernetes.yaml" >deploy/kubernetes.yaml
follow_manual 'create secret'
if grep -q PodSecurity test.log; then fail 'the pods violate the restricted Pod Security Standard'; fi
follow_manual 'cluster bootstrap'
wait_until kubectl wait --for=condition=Ready pod "${pods[@]}"
kubectl exec quorate-0 -- quorate key enroll $key --role baker --chain NetXdQprcVkpaWU=1 --authorized-key none --yes
wait_until is_fault_tolerant

step 'signing through the Service'
kubectl run baker --image busybox:local --labels quorate-client=true --env KEY=$key --env SIGNER=quorate -- sh -c "$attest"'
	while sleep 0.25; do
		level=$((level + 1))
		[ -e /stop ] || echo "$level" $(attest "$level" 0)
	done'
expect_no_failed_requests

step 'backing up the watermarks'
follow_manual 'watermarks export'
grep -q $key backups/*.json

step "deleting the leader's pod"
kubectl delete pod "$(leader)"
expect_no_failed_requests

step 'rolling out a configuration change'
sed -i 's/drain_wait_ms = 5000/drain_wait_ms = 5001/' deploy/kubernetes.yaml
kubectl apply -f deploy/kubernetes.yaml
for pod in "${pods[@]}"; do
	kubectl exec "$pod" -- cat /etc/quorate/node.toml | grep 'drain_wait_ms = 5000'
	kubectl delete pod "$pod"
	wait_until is_fault_tolerant
	kubectl exec "$pod" -- cat /etc/quorate/node.toml | grep 'drain_wait_ms = 5001'
done
expect_no_failed_requests

step 'draining one worker, and checking that a second drain is refused'
drain worker1 --timeout 2m
refusal=$(drain worker2 --timeout 5s 2>&1) && fail 'two pods were evicted'
grep 'disruption budget' <<<"$refusal"
kubectl uncordon worker1 worker2
expect_no_failed_requests

step 'replacing a node and its volume'
follow_manual 'cluster replace'
expect_no_failed_requests
kubectl exec quorate-2 -- sh -c 'cat /var/lib/quorate-backups/*.json' | grep $key
step "all $(wc -l <baker.log) requests so far were signed"

step 'deleting all pods at once'
# Stop the baker's loop, so that the next level remains the high watermark.
kubectl exec baker -- sh -c ': >/stop'
level=$(($(signatures) + 5))
kubectl exec baker -- sh -c "$attest; attest $level 1"
kubectl delete pod "${pods[@]}"
wait_until kubectl wait --for=condition=Ready pod "${pods[@]}"
wait_until is_fault_tolerant
refusal=$(kubectl exec baker -- sh -c "$attest; attest $level 2") && fail 'the cluster double signed'
[[ $refusal = *' 409 '* ]] || fail "expected a refusal, but received: $refusal"
kubectl exec baker -- sh -c "$attest; attest $((level + 1)) 1"
step 'the cluster kept its watermark and is signing again'

step 'signing through the sidecar'
baker=octez-baker-0
kubectl create configmap mock-baker --from-literal script="$attest; level=$((level + 1))"'
	while sleep 0.5; do
		level=$((level + 1))
		echo "$level" $(attest "$level" 0)
	done'
kubectl apply -f - <<END
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: octez-baker }
spec:
  selector: { matchLabels: { app: baker } }
  template:
    metadata: { labels: { app: baker } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: baker
          image: busybox:local
          command: [sh, -c, 'eval "\$script"']
          env: [{ name: KEY, value: $key }, { name: SIGNER, value: 127.0.0.1 }]
          envFrom: [{ configMapRef: { name: mock-baker } }]
END
cp "$root"/deploy/{haproxy.cfg,kubernetes-sidecar.yaml} deploy
follow_manual 'kubernetes-sidecar.yaml'
kubectl rollout status --timeout 3m statefulset/octez-baker
expect_no_failed_requests

for pod in "${pods[@]}"; do
	step "dropping the packets of $pod, while $(leader) is the leader"
	without_packets "$pod" expect_signatures
	expect_no_failed_requests
done

step 'deleting each pod in turn, so that it returns at a new address'
for pod in "${pods[@]}"; do
	kubectl delete pod "$pod"
	wait_until is_fault_tolerant
done
uses_preferred_pod() { kubectl logs "$baker" -c quorate-haproxy --tail 1 | grep 'quorate/quorate-0 .* 200 '; }
wait_until uses_preferred_pod
expect_no_failed_requests
step "all $(wc -l <baker.log) requests through the sidecar were signed"
