# Adds HAProxy to your baker's pod, so that a request to a failed node times out and is retried.
# This is a patch for the baker's Deployment or StatefulSet. See docs/setups/kubernetes.md.
spec:
  template:
    metadata:
      # The NetworkPolicy in kubernetes.yaml requires this label.
      labels: { quorate-client: "true" }
    spec:
      initContainers:
        - name: quorate-haproxy
          image: docker.io/library/haproxy:2.6
          # This makes it a sidecar, which starts before the baker and stops after it.
          restartPolicy: Always
          env:
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # HAProxy ignores search domains. Change this if your cluster has another domain.
            - { name: PEERS, value: "quorate-peers.$(NAMESPACE).svc.cluster.local" }
          command: [sh, -euc]
          args:
            - |
              sed -E '/^ +(user|group|server) /d' /template/haproxy.cfg >/tmp/haproxy.cfg
              for pod in quorate-0 quorate-1 quorate-2; do
                echo "    server $pod $pod.$PEERS:6732 check port 7201" >>/tmp/haproxy.cfg
              done
              # Without `-n`, HAProxy allocates memory for as many connections as it can open files.
              exec haproxy -W -db -n 1000 -f /tmp/haproxy.cfg
          volumeMounts:
            - { name: quorate-haproxy-template, mountPath: /template }
            - { name: quorate-haproxy-tmp, mountPath: /tmp }
          # Octez doesn't retry a refused connection, so hold it back until port 6732 (0x1A4C) is
          # listening. A `tcpSocket` probe can't reach the pod's loopback address.
          startupProbe:
            exec: { command: [grep, -q, ":1A4C 00000000:0000 0A", /proc/net/tcp] }
            periodSeconds: 1
            failureThreshold: 30
          resources: { requests: { cpu: 50m, memory: 128Mi } }
          securityContext:
            runAsNonRoot: true
            runAsUser: 99
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
      volumes:
        - { name: quorate-haproxy-template, configMap: { name: quorate-haproxy } }
        - { name: quorate-haproxy-tmp, emptyDir: {} }
