# Three Quorate nodes on three machines of a Kubernetes cluster. docs/by-hand.md has the commands.
#
# We ran the pods with podman, not on a Kubernetes cluster. The rest was only validated, with the schemas of Kubernetes 1.37.
#
# The nodes decide together what may be signed. So nothing here is needed for safety: neither the services nor the disruption budget.
# Only the volumes matter. Never restore one from a snapshot: replace the node, as docs/operations.md says.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: quorate }
spec:
  replicas: 3
  serviceName: quorate-peers
  selector: { matchLabels: { app: quorate } }
  # A new cluster needs all nodes at the same time.
  podManagementPolicy: Parallel
  # With `Parallel`, a rolling update stops a second pod while one is down. So you delete one pod at a time, as docs/by-hand.md says.
  updateStrategy: { type: OnDelete }
  template:
    metadata: { labels: { app: quorate } }
    spec:
      # One failed machine must not stop two nodes.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: quorate } } }
      # Longer than `drain_wait_ms` and the requests in progress.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 732
        runAsGroup: 732
        fsGroup: 732
        # Otherwise, Kubernetes lets the group read all files at each start, and Quorate refuses such key files.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        # Writes the configuration, and waits until you run `quorate init` here. A node that has lost its disk waits too, until you replace it.
        - name: init
          image: quorate
          command: [sh, -euc]
          args:
            - |
              cat >/etc/quorate/node.toml <<END
              data_dir = "/var/lib/quorate"

              [peers]
              address = "$HOSTNAME.quorate-peers:7101"

              [signer]
              listen = "0.0.0.0:6732"
              allow_plain_http = "anyone"  # the NetworkPolicy below limits this

              [ops]
              listen = "0.0.0.0:7201"

              [[keystore]]
              backend = "file"
              password_credential = "password"

              [times]
              drain_wait_ms = 5000  # Kubernetes notices later than HAProxy that a node shuts down
              END
              until [ -e /var/lib/quorate/identity ]; do sleep 1; done
              sleep 1  # `quorate init` still prints its line
          env: &env [{ name: CREDENTIALS_DIRECTORY, value: /run/secrets/quorate }]
          volumeMounts: &mounts
            - { name: data, mountPath: /var/lib/quorate }
            - { name: config, mountPath: /etc/quorate }
            - { name: secrets, mountPath: /run/secrets/quorate }
          securityContext: &sandbox { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
      containers:
        - name: quorate
          image: quorate
          env: *env
          volumeMounts: *mounts
          securityContext: *sandbox
          # Whether the node can get a signature, from itself or from the leader.
          readinessProbe: { httpGet: { path: /readyz, port: 7201 }, periodSeconds: 1, failureThreshold: 2 }
          # Fails only if the process hangs. A restart does not help against anything else.
          livenessProbe: { httpGet: { path: /livez, port: 7201 }, initialDelaySeconds: 60 }
          # Without a request, Kubernetes stops this pod first if the machine is overloaded.
          resources: { requests: { cpu: 500m, memory: 512Mi } }
      volumes:
        - { name: config, emptyDir: {} }
        # Passwords of key files and PINs of HSMs.
        - { name: secrets, secret: { secretName: quorate, defaultMode: 0400 } }
  volumeClaimTemplates:
    # A disk, not NFS: Quorate refuses file systems that may lose a synced write.
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
---
# Names for the nodes, such as quorate-0.quorate-peers.
apiVersion: v1
kind: Service
metadata: { name: quorate-peers }
spec:
  clusterIP: None
  selector: { app: quorate }
  # The nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  ports: [{ name: peers, port: 7101 }, { name: ops, port: 7201 }]
---
# The address for your baker: http://quorate:6732. A service cannot repeat a request, so a baker misses the one that a node was answering when it
# failed. HAProxy with haproxy.cfg repeats it.
apiVersion: v1
kind: Service
metadata: { name: quorate }
spec:
  selector: { app: quorate }
  ports: [{ name: signer, port: 6732 }]
---
# Maintenance may stop one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: quorate }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: quorate } }
---
# Who may ask for signatures: pods with the label `quorate-client: "true"`. Check that your cluster enforces these policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: quorate }
spec:
  podSelector: { matchLabels: { app: quorate } }
  ingress:
    - { ports: [{ port: 6732 }], from: [{ podSelector: { matchLabels: { quorate-client: "true" } } }] }
    - { ports: [{ port: 7101 }], from: [{ podSelector: { matchLabels: { app: quorate } } }] }
    - { ports: [{ port: 7201 }] }
