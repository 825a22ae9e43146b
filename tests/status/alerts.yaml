# Tests of the thresholds in deploy/quorate.rules.yaml that no recording in tests/status/outages/ reaches. Run them with
# `promtool test rules tests/status/alerts.yaml`.
rule_files: [../../deploy/quorate.rules.yaml]
evaluation_interval: 15s
tests:
  - name: another baker uses the key, and an old node can return
    interval: 15s
    input_series:
      - { series: 'quorate_conflicts_total{job="quorate",instance="n1",key="tz1a"}', values: "0x26 1x5" }
      - { series: 'quorate_conflicts_total{job="quorate",instance="n1",key="tz1b"}', values: "0x31" }
      - { series: 'quorate_old_nodes{job="quorate",instance="n1"}', values: "0x10 1x21" }
      - { series: 'quorate_old_nodes{job="quorate",instance="n2"}', values: "0x10 1x21" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateConflict",alertstate="firing",job="quorate",key="tz1a",severity="page"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateOldNodes",alertstate="firing",job="quorate",severity="page"}', value: 1 }

  - name: the general rules ignore a node that is cut off, and bridge a crash loop
    interval: 15s
    input_series:
      - { series: 'quorate_ready{job="quorate",instance="n1"}', values: "1x80 0x40" }
      - { series: 'quorate_ready{job="quorate",instance="n2"}', values: "0x120" }
      - { series: 'quorate_problem_severity{job="quorate",instance="n2",code="no_majority",cost="now",topic="no_majority"}', values: "1x120" }
      - { series: 'quorate_problem_severity{job="quorate",instance="n1",code="node_silent",cost="soon",topic="no_spare"}', values: "1x30 stale" }
      - { series: 'quorate_problem_severity{job="quorate",instance="n1",code="link_cut",cost="soon",topic="no_spare"}', values: "_x33 1x47 stale" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateNeedsAttention",alertstate="firing",job="quorate",severity="ticket",topic="no_spare"}', value: 1 }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 26m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateNoLeader",alertstate="firing",job="quorate",severity="page"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateUrgentProblem",alertstate="firing",job="quorate",severity="page"}', value: 1 }

  - name: refusals page only once some of them are the baker's, whatever the status says
    interval: 1m
    input_series:
      - { series: 'quorate_refusals_total{job="quorate",instance="n1",reason="malformed"}', values: "0+20x20" }
      - { series: 'quorate_refusals_total{job="quorate",instance="n1",reason="not_authenticated"}', values: "0+20x20" }
      - { series: 'quorate_failures_total{job="quorate",instance="n1",reason="timeout"}', values: "0x20" }
      - { series: 'quorate_baker_rejections_total{job="quorate",instance="n1",reason="malformed"}', values: "0x15 20+20x4" }
      - { series: 'quorate_baker_rejections_total{job="quorate",instance="n1",reason="operation_not_allowed"}', values: "0x15 20+20x4" }
      - { series: 'quorate_problem{job="quorate",instance="n1",code="unknown_message"}', values: "0x20" }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 15m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateSignsNothing",alertstate="firing",job="quorate",severity="page"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateUnknownMessage",alertstate="firing",job="quorate",severity="page"}', value: 1 }

  - name: one of two bakers stops, and what the other one got first pages nobody
    interval: 1m
    input_series:
      - { series: 'quorate_baker_level{job="quorate",instance="n1",key="tz4a",baker="tz1a"}', values: "100+10x20" }
      - { series: 'quorate_baker_level{job="quorate",instance="n2",key="tz4a",baker="tz1a"}', values: "100x20" }
      - { series: 'quorate_baker_level{job="quorate",instance="n1",key="tz4a",baker="tz1b"}', values: "100x20" }
      - { series: 'quorate_refusals_total{job="quorate",instance="n1",reason="other_baker"}', values: "0+20x20" }
      - { series: 'quorate_refusals_total{job="quorate",instance="n1",reason="disabled"}', values: "0x20" }
      - { series: 'quorate_failures_total{job="quorate",instance="n1",reason="timeout"}', values: "0x20" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateBakerSilent",alertstate="firing",baker="tz1b",job="quorate",severity="ticket"}', value: 1 }

  - name: the baker is deactivated, and a new protocol is coming
    interval: 15s
    input_series:
      - { series: 'quorate_problem{job="quorate",instance="n1",code="deactivated"}', values: "0x3 1x8" }
      - { series: 'quorate_problem{job="quorate",instance="n1",code="new_protocol"}', values: "0x3 1x8" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 30s, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateDeactivated",alertstate="firing",job="quorate",severity="page"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateNewProtocol",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }

  - name: one node has damaged data, and another cannot update its guard
    interval: 15s
    input_series:
      - { series: 'quorate_problem{job="quorate",instance="n1",code="cannot_restart"}', values: "0x3 1x30" }
      - { series: 'quorate_problem{job="quorate",instance="n1",code="stale_guard"}', values: "0x3 1x30" }
      - { series: 'quorate_nodes_may_fail{job="quorate",instance="n1"}', values: "1x3 0x30" }
      - { series: 'quorate_raft_voters{job="quorate",instance="n1"}', values: "3x34" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 30s, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateCannotRestart",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateStaleGuard",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }

  - name: one node has lost its device, and one only votes
    interval: 15s
    input_series:
      - { series: 'quorate_keys_enabled{job="quorate",instance="n2"}', values: "1x8" }
      - { series: 'quorate_keys_usable{job="quorate",instance="n2"}', values: "0x8" }
      - { series: 'quorate_votes_only{job="quorate",instance="n2"}', values: "0x8" }
      - { series: 'quorate_keys_enabled{job="quorate",instance="n3"}', values: "1x8" }
      - { series: 'quorate_keys_usable{job="quorate",instance="n3"}', values: "0x8" }
      - { series: 'quorate_votes_only{job="quorate",instance="n3"}', values: "1x8" }
    promql_expr_test:
      - expr: ALERTS{alertname="QuorateKeyMissing",alertstate="firing"}
        eval_time: 1m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateKeyMissing",alertstate="firing",instance="n2",job="quorate",severity="ticket"}', value: 1 }

  - name: a stranger claims the key every five minutes
    interval: 15s
    input_series:
      - { series: 'quorate_rivals{job="quorate",instance="n1"}', values: "0x3 1 0x19 8 0x60" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: &rival
          - { labels: 'ALERTS{alertname="QuorateRival",alertstate="firing",job="quorate",severity="page"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: *rival }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 17m, exp_samples: [] }

  - name: the certificate of a node ends in two weeks, in one day, and in a month
    interval: 15s
    input_series:
      - { series: 'quorate_https_certificate_seconds_left{job="quorate",instance="n1"}', values: "1209600-15x40" }
      - { series: 'quorate_https_certificate_seconds_left{job="quorate",instance="n2"}', values: "86400-15x40" }
      - { series: 'quorate_https_certificate_seconds_left{job="quorate",instance="n3"}', values: "2592000-15x40" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateCertificateEnds",alertstate="firing",instance="n1",job="quorate",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateCertificateEnds",alertstate="firing",instance="n2",job="quorate",severity="page"}', value: 1 }

  - name: short-lived certificates alert only when the nodes report a problem
    interval: 15s
    input_series:
      - { series: 'quorate_https_certificate_seconds_left{job="quorate",instance="n1"}', values: "400000-15x40" }
      - { series: 'quorate_https_certificate_seconds_left{job="quorate",instance="n2"}', values: "80000-15x40" }
      - { series: 'quorate_problem{job="quorate",instance="n1",code="certificate"}', values: "0x30 1x10" }
      - { series: 'quorate_problem{job="quorate",instance="n2",code="certificate"}', values: "0x30 1x10" }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 6m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateCertificateEnds",alertstate="firing",instance="n2",job="quorate",severity="page"}', value: 1 }

  - name: a disk was restored, and another one is almost full
    interval: 15s
    input_series:
      - { series: 'quorate_raft_peer_untrusted{job="quorate",instance="n1",peer="2"}', values: "1x30" }
      - { series: 'quorate_disk_almost_full{job="quorate",instance="n1"}', values: "1x30" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuoratePeerNotTrusted",alertstate="firing",peer="2",job="quorate",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateDiskAlmostFull",alertstate="firing",instance="n1",job="quorate",severity="ticket"}', value: 1 }

  - name: a disk is slow
    interval: 15s
    input_series:
      - { series: 'quorate_raft_term{job="quorate"}', values: "0+1x100" }
      - { series: 'quorate_request_duration_seconds_bucket{job="quorate",path="local",le="0.5"}', values: "0x100" }
      - { series: 'quorate_request_duration_seconds_bucket{job="quorate",path="local",le="1"}', values: "0+1x100" }
      - { series: 'quorate_request_duration_seconds_bucket{job="quorate",path="local",le="+Inf"}', values: "0+1x100" }
      - { series: 'quorate_failures_total{job="quorate",reason="timeout"}', values: "0+1x100" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateManyElections",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateSlow",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateFailures",alertstate="firing",job="quorate",reason="timeout",severity="ticket"}', value: 1 }

  - name: the nodes are 300 ms apart, which explains the time of their signatures
    interval: 15s
    input_series:
      - { series: 'quorate_raft_term{job="quorate"}', values: "1x100" }
      - { series: 'quorate_raft_peer_round_trip_seconds{job="quorate",instance="n1",peer="2"}', values: "0.3x100" }
      - { series: 'quorate_request_duration_seconds_bucket{job="quorate",path="forwarded",le="1.024"}', values: "0x100" }
      - { series: 'quorate_request_duration_seconds_bucket{job="quorate",path="forwarded",le="2.048"}', values: "0+1x100" }
      - { series: 'quorate_request_duration_seconds_bucket{job="quorate",path="forwarded",le="+Inf"}', values: "0+1x100" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: []

  - name: a small baker is off
    interval: 15s
    input_series:
      - { series: 'quorate_chain_head_level{job="quorate",instance="n1"}', values: "1301x40" }
      - { series: 'quorate_watermark_level{job="quorate",instance="n1"}', values: "1000x40" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateNotAsked",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }

  - name: a baker without rights is not blamed for its silence
    interval: 15s
    input_series:
      - { series: 'quorate_chain_head_level{job="quorate",instance="n1"}', values: "1301x40" }
      - { series: 'quorate_watermark_level{job="quorate",instance="n1"}', values: "1000x40" }
      - { series: 'quorate_problem_severity{job="quorate",instance="n1",code="missed",cost="soon",topic="missed/rights"}', values: "1x40" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples: []

  - name: the clock of node 3 is a minute slow, and only that one is named
    interval: 15s
    input_series:
      - { series: 'quorate_clock_offset_seconds{job="quorate",instance="n1",peer="2"}', values: "0.1x40" }
      - { series: 'quorate_clock_offset_seconds{job="quorate",instance="n1",peer="3"}', values: "-60x40" }
      - { series: 'quorate_clock_offset_seconds{job="quorate",instance="n3",peer="1"}', values: "60x40" }
      - { series: 'quorate_clock_offset_seconds{job="quorate",instance="n3",peer="2"}', values: "60.1x40" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateClockWrong",alertstate="firing",job="quorate",peer="3",severity="ticket"}', value: 1 }

  - name: an upgrade is not complete, and there is no backup
    interval: 1m
    input_series:
      - { series: 'quorate_backup_age_seconds{job="quorate",instance="n1"}', values: "1000000x70" }
      - { series: 'quorate_build_info{job="quorate",instance="n1",version="0.1.0"}', values: "1x70" }
      - { series: 'quorate_build_info{job="quorate",instance="n2",version="0.2.0"}', values: "1x70" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateNoBackup",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateVersionsDiffer",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }

  - name: another signer was found, so requests are refused, and its baker is denounced later
    interval: 15s
    input_series:
      - { series: 'quorate_other_signer_level{job="quorate",instance="n1",key="tz1a"}', values: "0x4 900x40" }
      - { series: 'quorate_other_signer_level{job="quorate",instance="n1",key="tz1b"}', values: "0x44" }
      - { series: 'quorate_refusals_total{job="quorate",instance="n1",reason="disabled"}', values: "0x4 5+5x40" }
      - { series: 'quorate_denunciations{job="quorate",instance="n1",key="tz1b"}', values: "0x36 1x8" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateOtherSigner",alertstate="firing",job="quorate",key="tz1a",severity="page"}', value: 1 }
      - expr: ALERTS{alertstate="firing",key="tz1b"}
        eval_time: 10m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateDenounced",alertstate="firing",job="quorate",key="tz1b",severity="page"}', value: 1 }

  - name: one baker misses every attestation, one a few, and one those of an outage that has its own alert
    interval: 1m
    input_series:
      - { series: 'quorate_missed_attestations_total{job="quorate",instance="n1",key="tz1a"}', values: "0+10x40" }
      - { series: 'quorate_missed_attestations_total{job="quorate",instance="n1",key="tz1b"}', values: "0x10 3x10 6x20" }
      - { series: 'quorate_missed_attestations_total{job="other",instance="n1",key="tz1c"}', values: "0+10x40" }
      - { series: 'quorate_ready{job="other",instance="n1"}', values: "0x5 1x35" }
      - { series: 'quorate_witness_blind{job="quorate",instance="n1"}', values: "1x40" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateMissesAttestations",alertstate="firing",job="quorate",key="tz1a",severity="ticket"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateWitnessBlind",alertstate="firing",job="quorate",severity="ticket"}', value: 1 }

  - name: one skipped right before a gap pages nobody, unless the chain can't show further ones
    interval: 1m
    input_series:
      - { series: 'quorate_watermark_level{job="skipped",instance="n1",key="tz1a",kind="attestation"}', values: "0+10x70 700x10" }
      - { series: 'quorate_problem{job="skipped",instance="n1",code="baker_silent"}', values: "0x70 1x10" }
      - { series: 'quorate_missed_attestations_total{job="skipped",instance="n1",key="tz1a"}', values: "0x70 1x10" }
      - { series: 'quorate_witness_blind{job="skipped",instance="n1"}', values: "0x81" }
      - { series: 'quorate_watermark_level{job="stopped",instance="n1",key="tz1a",kind="attestation"}', values: "0+10x70 700x10" }
      - { series: 'quorate_problem{job="stopped",instance="n1",code="baker_silent"}', values: "0x70 1x10" }
      - { series: 'quorate_missed_attestations_total{job="stopped",instance="n1",key="tz1a"}', values: "0x70 1 2x9" }
      - { series: 'quorate_witness_blind{job="stopped",instance="n1"}', values: "0x81" }
      - { series: 'quorate_watermark_level{job="blind",instance="n1",key="tz1a",kind="attestation"}', values: "0+10x70 700x10" }
      - { series: 'quorate_problem{job="blind",instance="n1",code="baker_silent"}', values: "0x70 1x10" }
      - { series: 'quorate_missed_attestations_total{job="blind",instance="n1",key="tz1a"}', values: "0x70 1x10" }
      - { series: 'quorate_witness_blind{job="blind",instance="n1"}', values: "0x71 1x9" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 76m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateBakerStopped",alertstate="firing",job="stopped",severity="page"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateBakerStopped",alertstate="firing",job="blind",severity="page"}', value: 1 }
