# Prometheus alerting rules for Quorate. Scrape port 7201 on every node, using one job per cluster.
# The job name must contain "quorate":
#
#   scrape_configs:
#     - job_name: quorate
#       static_configs: [{ targets: ["n1:7201", "n2:7201", "n3:7201"] }]
#
# The rules support scrape intervals of up to one minute.
#
# Alerts with `severity: page` need immediate attention, because your rewards or stake are at risk.
# Those with `severity: ticket` can wait until morning. docs/incidents/troubleshooting.md explains
# each alert.
groups:
  - name: quorate
    interval: 15s
    rules:
      # The first two rules are general: they fire for whatever suspends the monitoring pings. They fire
      # separately for each baker, and once for a problem of the whole cluster. The others are more
      # specific, and often faster. alertmanager.yml shows how to avoid two pages for one outage.
      - alert: QuorateUrgentProblem
        # A node that is joining or cut off reports an outage that the cluster doesn't have, so its
        # view counts only if no node is ready. The delay equals the grace time of the pings.
        expr: |
          max by (job, delegate) (
            quorate_problem_severity{cost=~"stake|now"}
              unless on (job, instance) (quorate_ready == 0 and on (job) quorate_ready == 1)
          )
        for: 5m
        labels: { severity: page }
        annotations:
          summary: Your baker{{ with $labels.delegate }} {{ . }}{{ end }} is losing rewards, or its stake is at risk
          description: Run `quorate status` for the cause and the fix.

      - alert: QuorateNeedsAttention
        # Bridge short gaps, or a node in a crash loop would never fire the alert.
        expr: max by (job, topic, delegate) (max_over_time(quorate_problem_severity{cost="soon"}[75s]))
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Quorate has a problem that you should fix soon{{ with $labels.delegate }}, for baker {{ . }}{{ end }}
          description: Run `quorate status` for the cause and the fix.

      - alert: QuorateNoLeader
        # A node is only ready while its leader has a quorum.
        expr: max by (job) (quorate_ready) == 0 or max by (job) (up{job=~".*quorate.*"}) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: Quorate has no leader and cannot sign
          description: >-
            The cluster has lost quorum, or Prometheus cannot reach any node. Run `quorate status`
            on each node.

      - alert: QuorateOtherSigner
        expr: max by (job, key) (quorate_other_signer_level) > 0
        labels: { severity: page }
        annotations:
          summary: Another signer is using {{ $labels.key }}, so Quorate has disabled the key
          description: >-
            Two signers can double sign and get you slashed. Find the other signer and stop it
            permanently. Run `quorate status` for the evidence and next steps.

      - alert: QuorateRival
        # Look back 10 minutes so that a competing cluster that connects intermittently fires the
        # alert only once.
        expr: max by (job) (max_over_time(quorate_rivals[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: A competing cluster reports that it holds your key
          description: >-
            If both clusters sign, you can be slashed. Run `quorate status` for the other cluster's
            address and next steps.

      - alert: QuorateDenounced
        expr: max by (job, key) (quorate_denunciations) > 0
        labels: { severity: page }
        annotations:
          summary: The baker using {{ $labels.key }} was denounced for double signing
          description: >-
            Each further double signature costs more of your stake. Find the other signer and stop
            it now.

      - alert: QuorateDeactivated
        # Requires `octez_node` in node.toml.
        expr: max by (job) (quorate_problem{code="deactivated"}) == 1
        labels: { severity: page }
        annotations:
          summary: Your baker has been deactivated
          description: >-
            It receives no new rights until you register it again. Run `quorate status` for the
            command.

      - alert: QuorateSignsNothing
        # The 2-minute window detects a busy baker's outage within a minute, and the 30-minute
        # window covers bakers that rarely have rights. Both exclude problems that have their own
        # alert, as well as expected refusals: requests below a new key's first level, and requests
        # from the slower of two redundant bakers. The first two counters include strangers'
        # requests, so `quorate_baker_rejections_total` must have risen too.
        expr: |
          (
            sum by (job) (increase(quorate_refusals_total{reason!~"below_first_level|conflict|malformed|other_baker"}[2m]))
              + sum by (job) (increase(quorate_failures_total[2m])) > 5
              unless sum by (job) (irate(quorate_requests_total{result=~"signed|replayed"}[2m])) > 0
              unless sum by (job) (increase(quorate_baker_rejections_total{reason!~"below_first_level|conflict|malformed|other_baker"}[2m])) == 0
            or
            sum by (job) (increase(quorate_refusals_total{reason!~"below_first_level|conflict|malformed|other_baker"}[30m]))
              + sum by (job) (increase(quorate_failures_total{reason!~"no_leader|not_leader"}[30m])) > 5
              unless sum by (job) (increase(quorate_requests_total{result=~"signed|replayed"}[30m])) > 0
              unless sum by (job) (increase(quorate_baker_rejections_total{reason!~"below_first_level|conflict|malformed|other_baker|no_leader|not_leader"}[30m])) == 0
          )
          unless on (job) max_over_time(ALERTS{alertname=~"QuorateNoLeader|QuorateOtherSigner"}[2m])
        for: 15s
        labels: { severity: page }
        annotations:
          summary: Quorate is not signing, and your baker is losing rewards
          description: >-
            Your baker's requests are failing or being refused. Run `quorate status` for the cause
            and the fix.

      - alert: QuorateBakerStopped
        # Fires when fewer keys are signing than in the previous hour, judging by their attestation
        # watermarks. The baseline only includes keys that signed nearly every minute. Even such a key
        # can go five minutes without rights, so the status must also report it as silent.
        expr: |
          (
            sum by (job) (changes(max by (job, key) (quorate_watermark_level{kind="attestation"})[3m:15s]) > bool 0)
              < sum by (job) (changes(max by (job, key) (quorate_watermark_level{kind="attestation"})[1h:1m] offset 4m) > bool 50)
            or
            # Keep firing after the last signature has left the one-hour window.
            sum by (job) (changes(max by (job, key) (quorate_watermark_level{kind="attestation"})[3m:15s])) == 0
              and on (job) ALERTS{alertname="QuorateBakerStopped"}
          )
          and max by (job) (quorate_problem{code="baker_silent"}) == 1
          # A healthy baker skips a right now and then. If it has stopped, the chain shows a second miss.
          unless (
            round(sum by (job) (increase(quorate_missed_attestations_total[10m]))) == 1
              unless max by (job) (quorate_witness_blind) == 1
          )
          unless sum by (job) (increase(quorate_refusals_total{reason="below_first_level"}[3m])) > 0
          unless on (job) ALERTS{alertname=~"QuorateNoLeader|QuorateOtherSigner|QuorateSignsNothing|QuorateUnknownMessage"}
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Your baker has not requested a signature for five minutes
          description: >-
            Quorate is ready to sign. Check that the baker and its octez-node are running, and that
            the load balancer has the current node addresses.

      - alert: QuorateMissesAttestations
        # Requires `octez_node` in node.toml. The delay lets more specific alerts fire first, and
        # they suppress this one for an hour. It is only a ticket, because a short reboot reaches
        # its threshold. A sustained run of misses pages through QuorateUrgentProblem.
        expr: |
          sum by (job, key) (increase(quorate_missed_attestations_total[1h])) > 30
            and sum by (job, key) (increase(quorate_missed_attestations_total[5m])) > 0
          unless on (job) max_over_time(ALERTS{
            alertname=~"QuorateNoLeader|QuorateOtherSigner|QuorateSignsNothing|QuorateBakerStopped|QuorateUnknownMessage",
            alertstate="firing"
          }[1h])
        for: 3m
        labels: { severity: ticket }
        annotations:
          summary: The chain reports missed attestations for {{ $labels.key }}
          description: >-
            Your baker is down, cannot reach Quorate, or is attesting too late. Run `quorate status`
            to see what was signed.

      - alert: QuorateConflict
        # The status reports a conflict for ten minutes. Outlast it, or the general rule pages again.
        expr: sum by (job, key) (increase(quorate_conflicts_total[12m])) > 0
        labels: { severity: page }
        annotations:
          summary: Quorate refused to double sign with {{ $labels.key }}
          description: >-
            It received two different messages for the same level and round. Either your baker
            restarted, or a second baker is running without its own authorized key. With a threshold
            key, a compromised node could sign both. Run `quorate status` for the sender's address
            and next steps.

      - alert: QuorateOldNodes
        expr: max by (job) (quorate_old_nodes) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: Nodes from before the recovery could return and sign
          description: >-
            Two clusters with the same key can get you slashed. Run `quorate status` for the list of
            old nodes and next steps.

      - alert: QuorateCertificateEnds
        # Only the nodes know whether a short-lived certificate is overdue for renewal.
        expr: |
          quorate_https_certificate_seconds_left < 86400
          unless on (job) max by (job) (quorate_problem{code="certificate"}) == 0
        labels: { severity: page }
        annotations: &certificate
          summary: >-
            The HTTPS certificate for {{ $labels.instance }} expires in
            {{ humanizeDuration $value }}
          description: >-
            Your baker cannot connect once it expires. Renew the certificate configured in
            `signer.tls`.

      - alert: QuorateUnknownMessage
        # Anyone can send junk, so some of it must have come from your baker.
        expr: |
          sum by (job) (increase(quorate_refusals_total{reason="malformed"}[10m])) > 2
          unless sum by (job) (increase(quorate_baker_rejections_total{reason="malformed"}[10m])) == 0
        labels: { severity: page }
        annotations:
          summary: Quorate is receiving messages that it cannot decode
          description: >-
            If a new protocol was just activated, upgrade to the latest version of Quorate. See
            /usr/share/doc/quorate/protocols.md.

      - alert: QuorateBakerSilent
        expr: |
          max by (job, baker) (
            max by (job, key) (quorate_baker_level) - on (job, key) group_right max by (job, key, baker) (quorate_baker_level)
          ) > 50
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: >-
            The baker with authorized key {{ $labels.baker }} is {{ $value }} levels behind your
            other baker
          description: >-
            Bring it back before the next cycle begins. If it holds an unrevealed nonce, you will
            lose that cycle's attestation rewards.

      - alert: QuorateNewProtocol
        # Requires `octez_node` in node.toml.
        expr: max by (job) (quorate_problem{code="new_protocol"}) == 1
        labels: { severity: ticket }
        annotations:
          summary: The chain is adopting a protocol that this version of Quorate does not recognize
          description: >-
            Upgrade Quorate before the protocol activates. Run `quorate status` to see when that
            will be.

      - alert: QuoratePeerNotTrusted
        expr: max by (job, peer) (quorate_raft_peer_untrusted) == 1
        for: 10s
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.peer }} is not trusted by its peers
          description: >-
            Its disk was restored or cloned, or its state has diverged. The other nodes continue
            without it. Run `quorate status` for the reason, then replace the node.

      - alert: QuorateCertificateEnds
        expr: |
          quorate_https_certificate_seconds_left < 14 * 86400 and quorate_https_certificate_seconds_left >= 86400
          unless on (job) max by (job) (quorate_problem{code="certificate"}) == 0
        for: 5m
        labels: { severity: ticket }
        annotations: *certificate

      - alert: QuorateCannotRestart
        expr: max by (job) (quorate_problem{code="cannot_restart"}) == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: A node has damaged files, and won't work after its next restart
          description: >-
            Run `quorate status` for the node and the fix, and do not restart any node until then.

      - alert: QuorateNoNodeMayFail
        expr: |
          max by (job) (quorate_nodes_may_fail) == 0 and max by (job) (quorate_raft_voters) > 1
          unless on (job) (ALERTS{alertname="QuorateCannotRestart"} unless on (job) quorate_raft_silent_peers > 0)
        for: 3m
        labels: { severity: ticket }
        annotations:
          summary: "Fault tolerance: 0 nodes. Another failure could stop signing"
          description: >-
            A node is down, unreachable, unable to write to disk or missing a key. Run
            `quorate status` to see which, and do not restart any other node until it has recovered.

      - alert: QuorateNodeDown
        # If all nodes can reach each other, the scrape target is probably out of date, and
        # QuorateNotMonitored fires instead.
        expr: up{job=~".*quorate.*"} == 0 unless on (job) max by (job) (quorate_raft_silent_peers) == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} is not responding
          description: >-
            Run `systemctl status quorate` on that host to see why it stopped and how to fix it.

      - alert: QuorateNotMonitored
        expr: up{job=~".*quorate.*"} == 0 and on (job) max by (job) (quorate_raft_silent_peers) == 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: Prometheus cannot reach {{ $labels.instance }}, but all nodes are running
          description: >-
            If you replaced this node or changed its address, update the Prometheus scrape targets.
            Otherwise, check that port 7201 is open.

      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0 and quorate_draining == 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} is running, but cannot serve requests
          description: >-
            Run `curl http://{{ $labels.instance }}/readyz` to see which check is failing.

      - alert: QuorateKeyMissing
        expr: quorate_keys_usable < quorate_keys_enabled unless quorate_votes_only == 1
        # Give a starting node time to open its HSM.
        for: 15s
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} cannot sign with one or more keys
          description: >-
            It cannot take over for those keys if another node fails. Run `quorate key check` for
            details.

      - alert: QuorateManyElections
        expr: max by (job) (changes(quorate_raft_term[15m])) >= 4
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quorate elected a new leader {{ $value }} times in 15 minutes
          description: >-
            A disk, a host or the network is too slow. Run `quorate status` to look for the cause,
            and compare `quorate_raft_last_fsync_seconds` across the nodes.

      - alert: QuorateSlow
        # The threshold grows with network latency. A forwarded request takes three round trips, a
        # lost packet adds two, and histogram buckets double in width, which inflates the estimate.
        expr: |
          histogram_quantile(0.99, sum by (job, le) (rate(quorate_request_duration_seconds_bucket{path!="for_peer"}[5m])))
            > 0.5 + 8 * clamp(max by (job) (quantile_over_time(0.5, quorate_raft_peer_round_trip_seconds[5m])) or 0 * max by (job) (quorate_raft_term), 0, 0.3)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The 99th percentile signing latency is {{ $value | humanizeDuration }}
          description: >-
            Check `quorate_stage_duration_seconds` to find the slow stage. "commit" covers the disks
            and network, and "sign" covers the HSM.

      - alert: QuorateFailures
        # QuorateNoLeader already covers the excluded reasons.
        expr: sum by (job, reason) (rate(quorate_failures_total{reason!~"no_leader|not_leader"}[5m])) > 0.01
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Signing requests are failing: {{ $labels.reason }}"
          description: >-
            Quorate could neither sign nor refuse them. Check every node's log for the cause.

      - alert: QuorateNotAsked
        # Requires `octez_node` in node.toml. On Mainnet, 300 levels take half an hour.
        expr: |
          max by (job) (quorate_chain_head_level) > 0
            and max by (job) (quorate_chain_head_level) - max by (job) (quorate_watermark_level) > 300
            unless on (job) quorate_problem{code="migrating"} == 1
            unless on (job) quorate_problem_severity{topic="missed/rights"}
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The chain has advanced 300 levels without a signing request from your baker
          description: Check that the baker is running and points to Quorate or its load balancer.

      - alert: QuorateWitnessBlind
        expr: max by (job) (quorate_witness_blind) == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: The chain monitor cannot detect other signers using your key
          description: >-
            The configured octez-node is not responding or has no mempool. Run `quorate status` for
            details.

      - alert: QuorateStaleGuard
        expr: max by (job) (quorate_problem{code="stale_guard"}) == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A node cannot update a copy of its rollback guard
          description: >-
            Run `quorate status` for the file. The node needs its volume at the next start.

      - alert: QuorateDiskAlmostFull
        expr: quorate_disk_almost_full == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} has less than 1 GiB of free disk space
          description: >-
            Free up space before the node stops.

      - alert: QuorateNoBackup
        expr: min by (job) (quorate_backup_age_seconds) > 2 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: >-
            {{ if gt $value 1e9 }}There is no backup of the watermarks{{ else }}The last backup of the watermarks is
            {{ humanizeDuration $value }} old{{ end }}
          description: >-
            Run `systemctl status quorate-backup.timer` to check the daily backup. You may need a
            backup to recover if you permanently lose quorum.

      - alert: QuorateOnBattery
        expr: quorate_power_on_battery == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} is running on battery power
          description: >-
            Leadership moves to a node on mains power, if there is one. Restore power before the
            battery runs out.

      - alert: QuoratePowerUnknown
        expr: quorate_power_unknown == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} cannot read its power status
          description: >-
            See the node's log for the cause, and check the UPS and the `power` setting in
            node.toml.

      - alert: QuorateClockWrong
        # A node with a wrong clock sees every peer as skewed, so only use measurements from nodes
        # that agree with at least one peer.
        expr: |
          min by (job, peer) (
            abs(quorate_clock_offset_seconds)
              and on (job, instance) min by (job, instance) (abs(quorate_clock_offset_seconds)) < 5
          ) > 5
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The clock on node {{ $labels.peer }} is off by {{ $value | humanizeDuration }}
          description: >-
            Run `timedatectl` on that host to check time synchronization. A leader whose clock is
            off by many minutes may refuse new levels.

      - alert: QuorateVersionsDiffer
        expr: count by (job) (count by (job, version) (quorate_build_info)) > 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: The nodes have been running {{ $value }} different versions for an hour
          description: Finish the rolling upgrade. Run `quorate status` to see which node is next.

      - alert: QuorateAuditLinesLost
        expr: increase(quorate_audit_lines_lost_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} could not write to its audit file
          description: >-
            Signing is not affected, but audit records were lost. Check the disk that holds
            `audit_file`.
