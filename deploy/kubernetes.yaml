# Runs three Quorate nodes on separate machines in a Kubernetes cluster. See
# docs/setups/kubernetes.md for the setup steps, and for what `make test-kubernetes` does and
# doesn't test.
#
# The nodes prevent double signing themselves, without relying on the Services or the disruption
# budget, but they do rely on their volumes. Never restore a volume from a snapshot, because that
# rolls back its high watermarks. Replace the node instead (see docs/setups/kubernetes.md).
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: quorate }
spec:
  replicas: 3
  serviceName: quorate-peers
  selector: { matchLabels: { app: quorate } }
  # Bootstrapping a cluster requires all of its nodes to be running.
  podManagementPolicy: Parallel
  # With `Parallel`, a rolling update can stop a second pod while one is already down, which loses
  # quorum. To upgrade, delete one pod at a time as described in docs/setups/kubernetes.md.
  updateStrategy: { type: OnDelete }
  template:
    metadata:
      labels: { app: quorate }
      annotations: { kubectl.kubernetes.io/default-container: quorate }
    spec:
      # Spread the pods so that a machine failure takes down at most one node.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: quorate } } }
      # Leave time for `drain_wait_ms` and for in-flight requests to finish.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 732
        runAsGroup: 732
        fsGroup: 732
        # By default, Kubernetes makes every file group-readable at each start, and Quorate rejects
        # key files with those permissions.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        # Writes the configuration, then waits for you to run `quorate init` in this container. A
        # node that has lost its disk also waits here until you replace it.
        - name: init
          image: quorate
          command: [sh, -euc]
          args:
            - |
              : "${OCTEZ_NODE:?set it in kubernetes.yaml, or Quorate cannot detect another signer}"
              cat >/etc/quorate/node.toml <<END
              data_dir = "/var/lib/quorate"
              octez_node = "$OCTEZ_NODE"
              # heartbeat_url = "https://hc-ping.com/..."

              [peers]
              address = "$HOSTNAME.quorate-peers:7101"

              [signer]
              listen = "0.0.0.0:6732"
              allow_plain_http = "anyone"  # restricted by the NetworkPolicy below

              [ops]
              listen = "0.0.0.0:7201"

              [[keystore]]
              backend = "file"
              password_credential = "password"

              [times]
              drain_wait_ms = 5000  # Kubernetes is slower than HAProxy to detect a shutdown
              END
              until [ -e /var/lib/quorate/identity ]; do sleep 1; done
              sleep 1  # let `quorate init` finish printing its output
          env: &env
            # Required: the RPC address of your octez-node, such as http://octez-node:8732.
            - { name: OCTEZ_NODE, value: "" }
            - { name: CREDENTIALS_DIRECTORY, value: /run/secrets/quorate }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: config, mountPath: /etc/quorate }
            - { name: secrets, mountPath: /run/secrets/quorate }
          securityContext: &sandbox { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
      containers:
        - name: quorate
          image: quorate
          env: *env
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: config, mountPath: /etc/quorate }
            - { name: secrets, mountPath: /run/secrets/quorate }
            # The node backs up its watermarks here whenever keys or members change. The init
            # container omits this mount, because `quorate init` requires an empty volume.
            - { name: data, mountPath: /var/lib/quorate-backups, subPath: backups }
          securityContext: *sandbox
          # A node is ready if it can sign or can forward requests to the leader.
          readinessProbe: { httpGet: { path: /readyz, port: 7201 }, periodSeconds: 1, failureThreshold: 2 }
          # This probe fails only if the process hangs, because a restart fixes nothing else.
          livenessProbe: { httpGet: { path: /livez, port: 7201 }, initialDelaySeconds: 60 }
          # Pods without resource requests are the first to be evicted from an overloaded machine.
          resources: { requests: { cpu: 500m, memory: 512Mi } }
      volumes:
        - { name: config, emptyDir: {} }
        # Key file passwords and HSM PINs.
        - { name: secrets, secret: { secretName: quorate, defaultMode: 0400 } }
  volumeClaimTemplates:
    # Use block storage, not NFS. Quorate rejects file systems that might lose synced writes.
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
---
# Gives each node a stable DNS name, such as quorate-0.quorate-peers.
apiVersion: v1
kind: Service
metadata: { name: quorate-peers }
spec:
  clusterIP: None
  selector: { app: quorate }
  # Nodes can't become ready until they have found each other.
  publishNotReadyAddresses: true
  ports: [{ name: peers, port: 7101 }, { name: ops, port: 7201 }]
---
# For clients that have their own timeout and retries. Give your baker kubernetes-sidecar.yaml
# instead: Octez has no default timeout, so one request to a dead worker can stop it indefinitely.
apiVersion: v1
kind: Service
metadata: { name: quorate }
spec:
  selector: { app: quorate }
  ports: [{ name: signer, port: 6732 }]
---
# Preserves quorum during maintenance by allowing only one eviction at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: quorate }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: quorate } }
---
# Only pods labeled `quorate-client: "true"` can request signatures. Make sure that your cluster
# enforces network policies, because otherwise any pod can.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: quorate }
spec:
  podSelector: { matchLabels: { app: quorate } }
  ingress:
    - { ports: [{ port: 6732 }], from: [{ podSelector: { matchLabels: { quorate-client: "true" } } }] }
    - { ports: [{ port: 7101 }], from: [{ podSelector: { matchLabels: { app: quorate } } }] }
    - { ports: [{ port: 7201 }] }
