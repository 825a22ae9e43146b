# A single-machine demo with three Quorate nodes, HAProxy, Prometheus and Grafana. Start it with
# compose.sh, using Docker Compose 2.23.1 or later. Don't use it for baking, because the machine is
# a single point of failure.
#
# `make test-compose` tests this file with Podman and Debian's builds of HAProxy and Prometheus. The
# Grafana service is untested.

name: quorate

x-node: &node
  image: quorate
  pull_policy: never
  environment: { PASSWORD: only for a test }
  entrypoint: [sh, -euc]
  command:
    - |
      cat >/etc/quorate/node.toml <<END
      data_dir = "/var/lib/quorate"

      [peers]
      address = "$$HOSTNAME:7101"

      [signer]
      listen = "0.0.0.0:6732"
      allow_plain_http = "anyone"

      [ops]
      listen = "0.0.0.0:7201"

      [[keystore]]
      backend = "file"
      password_variable = "PASSWORD"
      END
      [ -e /var/lib/quorate/identity ] || quorate init
      exec quorate node
  # Leave time to finish in-flight requests and transfer leadership.
  stop_grace_period: 15s

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:7201:7201"]
    volumes: [n1:/var/lib/quorate]
    networks: { default: { ipv4_address: 10.73.0.11 } }
  n2:
    <<: *node
    hostname: n2
    volumes: [n2:/var/lib/quorate]
    networks: { default: { ipv4_address: 10.73.0.12 } }
  n3:
    <<: *node
    hostname: n3
    volumes: [n3:/var/lib/quorate]
    networks: { default: { ipv4_address: 10.73.0.13 } }

  haproxy:
    # The version in Debian 12, which the tests run.
    image: docker.io/library/haproxy:2.6
    command:
      - sh
      - -c
      - sed 's/127.0.0.1:6732/:6732/; s/10.0.0./10.73.0.1/' /haproxy.cfg >/tmp/haproxy.cfg && exec haproxy -db -f /tmp/haproxy.cfg
    ports: ["127.0.0.1:6732:6732"]
    volumes: ["./haproxy.cfg:/haproxy.cfg:ro"]

  prometheus:
    # The version in Debian 12, which the tests run.
    image: docker.io/prom/prometheus:v2.42.0
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./quorate.rules.yaml:/etc/prometheus/quorate.rules.yaml:ro"]
    configs: [{ source: prometheus, target: /etc/prometheus/prometheus.yml }]

  grafana:
    image: docker.io/grafana/grafana:11.6.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /grafana.json
    ports: ["127.0.0.1:3000:3000"]
    volumes: ["./grafana.json:/grafana.json:ro"]
    configs: [{ source: grafana, target: /etc/grafana/provisioning/datasources/prometheus.yaml }]

configs:
  prometheus:
    content: |
      global: { scrape_interval: 5s }
      rule_files: [quorate.rules.yaml]
      scrape_configs:
        - job_name: quorate
          static_configs: [{ targets: ["n1:7201", "n2:7201", "n3:7201"] }]
  grafana:
    content: |
      apiVersion: 1
      datasources: [{ name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true }]

# The nodes use static addresses so that HAProxy can still reach them after a restart. The other
# containers are assigned addresses from `ip_range`.
networks:
  default:
    ipam: { config: [{ subnet: 10.73.0.0/24, ip_range: 10.73.0.128/25 }] }
volumes: { n1: , n2: , n3: }
