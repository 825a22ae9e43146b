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
# Those with `severity: ticket` can wait until morning. docs/runbook.md explains each alert.
groups:
  - name: quorate
    interval: 15s
    rules:
      - alert: QuorateNoLeader
        # A node is only ready while its leader has a quorum.
        expr: max by (job) (quorate_ready) == 0 or max by (job) (up{job=~".*quorate.*"}) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: Quorate has no leader and cannot sign
          description: No majority of the nodes is connected. Run `quorate cluster status` on each node.

      - alert: QuorateOtherSigner
        expr: max by (job, key) (quorate_other_signer_level) > 0
        labels: { severity: page }
        annotations:
          summary: Another signer uses {{ $labels.key }}, so Quorate has disabled it
          description: Find that signer and switch it off permanently. `quorate cluster status` shows the proof, and how to continue.

      - alert: QuorateRival
        # Look back 10 minutes so that a competing cluster that connects intermittently fires the
        # alert only once.
        expr: max by (job) (max_over_time(quorate_rivals[10m])) > 0
        labels: { severity: page }
        annotations:
          summary: Another cluster says that it has your key
          description: If both sign, you get slashed. `quorate cluster status` names its address, and says what to do.

      - alert: QuorateDenounced
        expr: max by (job, key) (quorate_denunciations) > 0
        labels: { severity: page }
        annotations:
          summary: The baker of {{ $labels.key }} was denounced for signing twice
          description: Each further double signature costs more of your stake. Find the other signer now, and switch it off.

      - alert: QuorateDeactivated
        # Requires `octez_node` in node.toml.
        expr: max by (job) (quorate_problem{code="deactivated"}) == 1
        labels: { severity: page }
        annotations:
          summary: The chain has deactivated your baker
          description: It gets no rights until you register it again. `quorate cluster status` has the command.

      - alert: QuorateSignsNothing
        # The 2-minute window detects a busy baker's outage within a minute, and the 30-minute
        # window covers bakers that rarely have rights. Both exclude problems that have their own
        # alert, as well as expected refusals: requests below a new key's first level, and requests
        # from the slower of two redundant bakers.
        expr: |
          (
            sum by (job) (increase(quorate_refusals_total{reason!~"below_first_level|conflict|malformed|other_baker"}[2m]))
              + sum by (job) (increase(quorate_failures_total[2m])) > 5
              unless sum by (job) (irate(quorate_requests_total{result=~"signed|replayed"}[2m])) > 0
            or
            sum by (job) (increase(quorate_refusals_total{reason!~"below_first_level|conflict|malformed|other_baker"}[30m]))
              + sum by (job) (increase(quorate_failures_total{reason!~"no_leader|not_leader"}[30m])) > 5
              unless sum by (job) (increase(quorate_requests_total{result=~"signed|replayed"}[30m])) > 0
          )
          unless on (job) max_over_time(ALERTS{alertname=~"QuorateNoLeader|QuorateOtherSigner"}[2m])
        for: 15s
        labels: { severity: page }
        annotations:
          summary: Quorate signs nothing, and your baker loses rewards
          description: Your baker sends requests and gets no signature. `quorate cluster status` says why, and what to do.

      - alert: QuorateBakerStopped
        # Fires when fewer keys are signing than in the previous hour, judging by their attestation
        # watermarks. The baseline only includes keys that signed nearly every minute, because five
        # minutes without rights is normal for a smaller baker.
        expr: |
          (
            sum by (job) (changes(max by (job, key) (quorate_watermark_level{kind="attestation"})[3m:15s]) > bool 0)
              < sum by (job) (changes(max by (job, key) (quorate_watermark_level{kind="attestation"})[1h:1m] offset 4m) > bool 50)
            or
            # Keep firing after the last signature has left the one-hour window.
            sum by (job) (changes(max by (job, key) (quorate_watermark_level{kind="attestation"})[3m:15s])) == 0
              and on (job) ALERTS{alertname="QuorateBakerStopped"}
          )
          and max by (job) (quorate_keys_enabled) > 0
          unless sum by (job) (increase(quorate_refusals_total{reason="below_first_level"}[3m])) > 0
          unless on (job) ALERTS{alertname=~"QuorateNoLeader|QuorateOtherSigner|QuorateSignsNothing|QuorateUnknownMessage"}
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Your baker has asked for no signature for five minutes
          description: >-
            Quorate is ready to sign. Check that the baker and its node are running, and that your load balancer has the addresses of
            the nodes.

      - alert: QuorateMissesAttestations
        # Requires `octez_node` in node.toml. The delay lets more specific alerts fire first, and
        # they suppress this one for an hour.
        expr: |
          sum by (job, key) (increase(quorate_missed_attestations_total[1h])) > 30
            and sum by (job, key) (increase(quorate_missed_attestations_total[5m])) > 0
          unless on (job) max_over_time(ALERTS{
            alertname=~"QuorateNoLeader|QuorateOtherSigner|QuorateSignsNothing|QuorateBakerStopped|QuorateUnknownMessage",
            alertstate="firing"
          }[1h])
        for: 3m
        labels: { severity: page }
        annotations:
          summary: The chain counts the attestations of {{ $labels.key }} as missed
          description: Your baker is off, does not reach Quorate, or is too late. `quorate cluster status` shows what was signed.

      - alert: QuorateConflict
        expr: sum by (job, key) (increase(quorate_conflicts_total[5m])) > 0
        labels: { severity: page }
        annotations:
          summary: Quorate refused a second message of {{ $labels.key }} for one level and round
          description: >-
            Your baker has restarted, or a second one lacks a separate request key. With a shared key, a hacked node could sign both.
            `quorate cluster status` shows the address, and says what to do.

      - alert: QuorateOldNodes
        expr: max by (job) (quorate_old_nodes) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: Old nodes of the lost cluster can come back and sign
          description: Two clusters with the same key get you slashed. `quorate cluster status` names the old nodes and says what to do.

      - alert: QuorateCertificateEnds
        expr: quorate_https_certificate_seconds_left < 86400
        labels: { severity: page }
        annotations: &certificate
          summary: The HTTPS certificate of {{ $labels.instance }} ends in {{ humanizeDuration $value }}
          description: Your baker cannot connect when it has ended. Renew the file in `signer.tls`.

      - alert: QuorateUnknownMessage
        expr: sum by (job) (increase(quorate_refusals_total{reason="malformed"}[10m])) > 2
        labels: { severity: page }
        annotations:
          summary: Quorate gets messages that it cannot read
          description: If a new protocol has just been activated, install the newest version of Quorate. See docs/protocols.md.

      - alert: QuorateBakerSilent
        expr: |
          max by (job, baker) (
            max by (job, key) (quorate_baker_level) - on (job, key) group_right max by (job, key, baker) (quorate_baker_level)
          ) > 50
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: The baker with the request key {{ $labels.baker }} is {{ $value }} levels behind your other one
          description: Start it before the next cycle begins. If it has a nonce, you lose that cycle's rewards for attestations.

      - alert: QuorateNewProtocol
        # Requires `octez_node` in node.toml.
        expr: max by (job) (quorate_problem{code="new_protocol"}) == 1
        labels: { severity: ticket }
        annotations:
          summary: The chain is adopting a protocol that this version of Quorate does not know
          description: Install a new version before it starts. `quorate cluster status` says when that is.

      - alert: QuoratePeerNotTrusted
        expr: max by (job, peer) (quorate_raft_peer_untrusted) == 1
        for: 10s
        labels: { severity: ticket }
        annotations:
          summary: The other nodes do not trust node {{ $labels.peer }}
          description: >-
            Its disk was restored or copied, or it differs from the others. They sign without it. Run `quorate cluster status` for the
            reason, and replace the node.

      - alert: QuorateCertificateEnds
        expr: quorate_https_certificate_seconds_left < 14 * 86400 and quorate_https_certificate_seconds_left >= 86400
        for: 5m
        labels: { severity: ticket }
        annotations: *certificate

      - alert: QuorateNoNodeMayFail
        expr: max by (job) (quorate_nodes_may_fail) == 0 and max by (job) (quorate_raft_voters) > 1
        for: 3m
        labels: { severity: ticket }
        annotations:
          summary: If one more node fails, Quorate cannot sign
          description: A node is down, stores nothing, cannot be reached or lacks a key. `quorate cluster status` names it. Restart no other node.

      - alert: QuorateNodeDown
        # If all nodes can reach each other, the scrape target is probably out of date, and
        # QuorateNotMonitored fires instead.
        expr: up{job=~".*quorate.*"} == 0 unless on (job) max by (job) (quorate_raft_silent_peers) == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} does not respond
          description: Run `systemctl status quorate` there. It shows why the node stopped, and what to do.

      - alert: QuorateNotMonitored
        expr: up{job=~".*quorate.*"} == 0 and on (job) max by (job) (quorate_raft_silent_peers) == 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: Prometheus does not reach {{ $labels.instance }}, but all nodes are running
          description: >-
            If you replaced this node or changed its address, correct the targets of Prometheus. Otherwise, check that port 7201 is open.

      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0 and quorate_draining == 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} is running, but cannot serve requests
          description: Run `curl http://{{ $labels.instance }}/readyz`. It names the check that fails.

      - alert: QuorateKeyMissing
        expr: quorate_keys_usable < quorate_keys_enabled unless quorate_votes_only == 1
        # Give a starting node time to open its HSM.
        for: 15s
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} cannot sign with all keys
          description: If the others fail, these keys stop signing. Run `quorate key check`.

      - alert: QuorateManyElections
        expr: max by (job) (changes(quorate_raft_term[15m])) >= 4
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Quorate elected a new leader {{ $value }} times in 15 minutes
          description: A disk, a machine or the network is too slow. `quorate cluster status` shows the time of the last fsync.

      - alert: QuorateSlow
        # The threshold grows with network latency. A forwarded request takes three round trips, a
        # lost packet adds two, and histogram buckets double in width, which inflates the estimate.
        expr: |
          histogram_quantile(0.99, sum by (job, le) (rate(quorate_request_duration_seconds_bucket{path!="for_peer"}[5m])))
            > 0.5 + 8 * clamp(max by (job) (quantile_over_time(0.5, quorate_raft_peer_round_trip_seconds[5m])) or 0 * max by (job) (quorate_raft_term), 0, 0.3)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: One signature in a hundred takes longer than {{ $value | humanizeDuration }}
          description: >-
            `quorate_stage_duration_seconds` shows which part is slow: "commit" is the disks and the network, "sign" is the HSM.

      - alert: QuorateFailures
        # QuorateNoLeader already covers the excluded reasons.
        expr: sum by (job, reason) (rate(quorate_failures_total{reason!~"no_leader|not_leader"}[5m])) > 0.01
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Requests fail: {{ $labels.reason }}"
          description: Quorate neither signed nor refused them. The log of the leader has the reason.

      - alert: QuorateNotAsked
        # Requires `octez_node` in node.toml. On Mainnet, 300 levels take half an hour.
        expr: |
          max by (job) (quorate_chain_head_level) > 0
            and max by (job) (quorate_chain_head_level) - max by (job) (quorate_watermark_level) > 300
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: The chain continues, but your baker has asked for no signature for 300 levels
          description: Check that the baker is running and uses the address of Quorate or its load balancer.

      - alert: QuorateWitnessBlind
        expr: max by (job) (quorate_witness_blind) == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: Quorate would not see another signer with your key
          description: Its octez-node does not answer, or has no mempool. `quorate cluster status` says which.

      - alert: QuorateDiskAlmostFull
        expr: quorate_disk_almost_full == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: The disk of node {{ $labels.instance }} has less than 1 GiB left
          description: Make room before the node stops. It no longer leads when the disk is full.

      - alert: QuorateNoBackup
        expr: min by (job) (quorate_backup_age_seconds) > 2 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: >-
            {{ if gt $value 1e9 }}There is no backup of the watermarks{{ else }}The last backup of the watermarks is
            {{ humanizeDuration $value }} old{{ end }}
          description: >-
            Run `systemctl status quorate-backup.timer`. If most of the nodes were lost, you would need a backup.

      - alert: QuorateOnBattery
        expr: quorate_power_on_battery == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} runs on a battery
          description: Another node leads, if one has mains power. When the battery is empty, this node stops.

      - alert: QuoratePowerUnknown
        expr: quorate_power_unknown == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} cannot read its power supply
          description: Its log has the reason. Check the UPS and the setting `power` in node.toml.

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
          summary: The clock of node {{ $labels.peer }} is wrong by {{ $value | humanizeDuration }}
          description: Run `timedatectl` there. A leader whose clock is wrong by many minutes may refuse new levels.

      - alert: QuorateVersionsDiffer
        expr: count by (job) (count by (job, version) (quorate_build_info)) > 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: The nodes have run {{ $value }} different versions for an hour
          description: Complete the upgrade. `quorate cluster status` says which node is next.

      - alert: QuorateAuditLinesLost
        expr: increase(quorate_audit_lines_lost_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: Node {{ $labels.instance }} could not write to its audit file
          description: It still signs. Check the disk that has `audit_file`.
