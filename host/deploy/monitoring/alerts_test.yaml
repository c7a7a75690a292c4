# Each test lists all alerts that fire at a time, except HeadwaterClusterAbsent. Samples are one minute apart.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: one isolated node is not a lost quorum
    interval: 1m
    input_series:
      - { series: 'headwater_raft_quorum{job="headwater",instance="a"}', values: '0x30' }
      - { series: 'headwater_raft_quorum{job="headwater",instance="b"}', values: '1 1 0x10 1x10' }
    promql_expr_test:
      - expr: &firing 'max without (alertstate, severity) (ALERTS{alertstate="firing",alertname!="HeadwaterClusterAbsent"})'
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="HeadwaterNoQuorum",job="headwater"}', value: 1 }
      - { expr: *firing, eval_time: 13m, exp_samples: [] }

  - name: a node that stays set aside is reported once, and not from a stale view
    interval: 1m
    input_series:
      - { series: 'headwater_node_set_aside{job="headwater",instance="a",node_id="1",evidence="none"}', values: '0x10' }
      - { series: 'headwater_node_set_aside{job="headwater",instance="a",node_id="3",evidence="slow_store"}', values: '1x4 stale' }
      - { series: 'headwater_node_set_aside{job="headwater",instance="b",node_id="3",evidence="slow_store"}', values: '1x10' }
      - { series: 'headwater_raft_quorum{job="headwater",instance="a"}', values: '1x10' }
      - { series: 'headwater_raft_quorum{job="headwater",instance="b"}', values: '1x3 0x6' }
    promql_expr_test:
      - { expr: *firing, eval_time: 1m, exp_samples: [] }
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HeadwaterNodeSetAside",job="headwater",node_id="3",evidence="slow_store"}', value: 1 }
      - { expr: *firing, eval_time: 6m, exp_samples: [] }

  - name: only scrapes of Headwater count
    interval: 1m
    input_series:
      - { series: 'up{job="headwater",instance="a"}', values: '1 1 0x10 1x10' }
      - { series: 'up{job="headwater",instance="b"}', values: '1x30' }
      - { series: 'up{job="other",instance="x"}', values: '0x30' }
    promql_expr_test:
      - { expr: *firing, eval_time: 3m, exp_samples: [] }
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="HeadwaterNodeDown",job="headwater",instance="a"}', value: 1 }

  - name: a cluster without a running or ready node is critical
    interval: 1m
    input_series:
      - { series: 'up{job="headwater",instance="a"}', values: '1 0x10 1x10' }
      - { series: 'up{job="headwater",instance="b"}', values: '1 1 0x20' }
      - { series: 'headwater_ready{job="headwater-2",instance="c"}', values: '1 1 0x9 1x10' }
    promql_expr_test:
      - expr: &critical 'max without (alertstate, severity) (ALERTS{alertstate="firing",severity="critical"})'
        eval_time: 3m
        exp_samples: []
      - expr: *critical
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="HeadwaterClusterDown",job="headwater"}', value: 1 }
          - { labels: '{alertname="HeadwaterNoNodeReady",job="headwater-2"}', value: 1 }
      - { expr: *critical, eval_time: 12m, exp_samples: [] }

  - name: a cluster whose targets disappear is critical
    interval: 1m
    input_series:
      - { series: 'up{job="headwater",instance="a"}', values: '1 1 stale _x60 1x10' }
      - { series: 'up{job="headwater-2",instance="old-pod"}', values: '1 1 stale' }
      - { series: 'up{job="headwater-2",instance="new-pod"}', values: '_x3 1x70' }
    promql_expr_test:
      - { expr: *critical, eval_time: 3m, exp_samples: [] }
      - expr: *critical
        eval_time: 4m
        exp_samples: &absent
          - { labels: '{alertname="HeadwaterClusterAbsent",job="headwater"}', value: 1 }
      - { expr: *critical, eval_time: 60m, exp_samples: *absent }
      - { expr: *critical, eval_time: 64m, exp_samples: [] }

  - name: a cluster that was never scraped is critical
    interval: 1m
    input_series:
      - { series: 'up{job="other",instance="x"}', values: '1x10' }
    alert_rule_test:
      - alertname: HeadwaterClusterAbsent
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Prometheus has no targets for any Headwater cluster
              description: Check that the nodes exist, and that their scrape job has "headwater" in its name.

  - name: a restart is not an alert
    interval: 1m
    input_series:
      - { series: 'headwater_ready{job="headwater",instance="a"}', values: '1 1 0x10 1x10' }
      - { series: 'headwater_ready{job="headwater",instance="b"}', values: '1 0 0 1x20' }
    promql_expr_test:
      - { expr: *firing, eval_time: 3m, exp_samples: [] }
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="HeadwaterNodeNotReady",job="headwater",instance="a"}', value: 1 }

  - name: a peer stays unreachable across a change of leader
    interval: 1m
    input_series:
      - { series: 'headwater_peer_reachable{job="headwater",instance="a",peer="3"}', values: '0 0 stale' }
      - { series: 'headwater_peer_reachable{job="headwater",instance="b",peer="3"}', values: '_ _ 0x5' }
      - { series: 'headwater_peer_reachable{job="headwater",instance="b",peer="1"}', values: '1x7' }
    promql_expr_test:
      - { expr: *firing, eval_time: 1m, exp_samples: [] }
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HeadwaterPeerUnreachable",job="headwater",peer="3"}', value: 1 }

  - name: a rolling restart causes few elections
    interval: 1m
    input_series:
      - { series: 'headwater_raft_term{job="headwater",instance="a"}', values: '1+1x30' }
      - { series: 'headwater_raft_term{job="headwater-2",instance="c"}', values: '1 2 3 4x30' }
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="HeadwaterFrequentElections",job="headwater"}', value: 1 }

  - name: events alert for an hour
    interval: 1m
    input_series:
      - { series: 'headwater_raft_state_differences_total{job="headwater",instance="a"}', values: '0 0 1x70' }
      - { series: 'headwater_raft_clocks_wrong_total{job="headwater",instance="a"}', values: '0 0 1x70' }
      - { series: 'headwater_stream_damaged_streams_total{job="headwater",instance="a"}', values: '0 0 1x70' }
      - { series: 'headwater_stream_damaged_streams_total{job="headwater",instance="b"}', values: '0x72' }
      - { series: 'headwater_stream_unknown_records_total{job="headwater",instance="b"}', values: '0 0 3x70' }
    promql_expr_test:
      - { expr: *firing, eval_time: 1m, exp_samples: [] }
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HeadwaterReplicaDiverged",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterClockSkew",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterDataLoss",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterDataLoss",job="headwater",instance="b"}', value: 1 }
      - { expr: *firing, eval_time: 63m, exp_samples: [] }

  - name: events before the first scrape alert for an hour
    interval: 1m
    input_series:
      - { series: 'headwater_raft_state_differences_total{job="headwater",instance="a"}', values: '_x70 1x70' }
      - { series: 'headwater_raft_clocks_wrong_total{job="headwater",instance="a"}', values: '_x70 1x70' }
      - { series: 'headwater_stream_damaged_streams_total{job="headwater",instance="a"}', values: '_x70 1x70' }
      # Scraped only once.
      - { series: 'headwater_stream_unknown_records_total{job="headwater",instance="b"}', values: '_x70 3 stale' }
      # Back after more than an hour.
      - { series: 'headwater_stream_damaged_streams_total{job="headwater",instance="c"}', values: '0 stale _x68 1x70' }
      - { series: 'headwater_stream_damaged_streams_total{job="headwater",instance="d"}', values: '_x70 0x70' }
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples: &events
          - { labels: '{alertname="HeadwaterReplicaDiverged",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterClockSkew",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterDataLoss",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterDataLoss",job="headwater",instance="b"}', value: 1 }
          - { labels: '{alertname="HeadwaterDataLoss",job="headwater",instance="c"}', value: 1 }
      - { expr: *firing, eval_time: 129m, exp_samples: *events }
      - { expr: *firing, eval_time: 131m, exp_samples: [] }

  - name: a damaged stream is critical until its loss is accepted
    interval: 1m
    input_series:
      - { series: 'headwater_damaged_streams{job="headwater",instance="a"}', values: '1x90 0x10' }
      - { series: 'up{job="headwater",instance="a"}', values: '1x100' }
    promql_expr_test:
      - expr: *critical
        eval_time: 90m
        exp_samples:
          - { labels: '{alertname="HeadwaterDataLoss",job="headwater"}', value: 1 }
      - { expr: *critical, eval_time: 91m, exp_samples: [] }

  - name: an upgrade can be finalized only when all nodes support it
    interval: 1m
    input_series:
      - { series: 'headwater_latest_version{job="headwater",instance="a"}', values: '15x1450' }
      - { series: 'headwater_cluster_version{job="headwater",instance="a"}', values: '14x1450' }
      - { series: 'headwater_latest_version{job="headwater-2",instance="c"}', values: '15x1450' }
      - { series: 'headwater_latest_version{job="headwater-2",instance="d"}', values: '14x1450' }
      - { series: 'headwater_cluster_version{job="headwater-2",instance="c"}', values: '14x1450' }
    promql_expr_test:
      - { expr: *firing, eval_time: 1439m, exp_samples: [] }
      - expr: *firing
        eval_time: 1440m
        exp_samples:
          - { labels: '{alertname="HeadwaterUpgradeNotFinalized",job="headwater"}', value: 1 }

  - name: store alerts clear
    interval: 1m
    input_series:
      - { series: 'headwater_store_failing{job="headwater",instance="a"}', values: '0 0 1x10 0x10' }
      - { series: 'headwater_wal_store_failing{job="headwater",instance="a"}', values: '0 0 1x10 0x10' }
      - { series: 'headwater_store_full{job="headwater",instance="b"}', values: '0 0 1x10 0x10' }
      - { series: 'headwater_wal_store_full{job="headwater",instance="b"}', values: '0 0 1x10 0x10' }
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="HeadwaterStoreFailing",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterWalStoreFailing",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterStoreFull",job="headwater",instance="b"}', value: 1 }
          - { labels: '{alertname="HeadwaterWalStoreFull",job="headwater",instance="b"}', value: 1 }
      - { expr: *firing, eval_time: 13m, exp_samples: [] }

  - name: slow flushes
    interval: 1m
    input_series:
      - { series: 'headwater_wal_flush_duration_seconds_bucket{job="headwater",instance="a",le="1"}', values: '0+90x30' }
      - { series: 'headwater_wal_flush_duration_seconds_bucket{job="headwater",instance="a",le="2.5"}', values: '0+100x30' }
      - { series: 'headwater_wal_flush_duration_seconds_bucket{job="headwater",instance="a",le="+Inf"}', values: '0+100x30' }
      - { series: 'headwater_wal_flush_duration_seconds_bucket{job="headwater",instance="b",le="1"}', values: '0+100x30' }
      - { series: 'headwater_wal_flush_duration_seconds_bucket{job="headwater",instance="b",le="2.5"}', values: '0+100x30' }
      - { series: 'headwater_wal_flush_duration_seconds_bucket{job="headwater",instance="b",le="+Inf"}', values: '0+100x30' }
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="HeadwaterSlowWalFlushes",job="headwater",instance="a"}', value: 1 }

  - name: a busy archive is always a little behind
    interval: 1m
    input_series:
      - { series: 'headwater_archive_lag_entries{job="headwater",instance="a"}', values: '2x10' }
      - { series: 'headwater_archived_index{job="headwater",instance="a"}', values: '7x10' }
      - { series: 'headwater_archive_lag_entries{job="headwater-2",instance="c"}', values: '2x10' }
      - { series: 'headwater_archived_index{job="headwater-2",instance="c"}', values: '7+50x10' }
    promql_expr_test:
      - { expr: *firing, eval_time: 2m, exp_samples: [] }
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="HeadwaterArchiveStalled",job="headwater",instance="a"}', value: 1 }

  - name: a quick recovery is not an alert
    interval: 1m
    input_series:
      - { series: 'headwater_sessions_to_recover{job="headwater",instance="a"}', values: '0 0 1x10 0x10' }
      - { series: 'headwater_sessions_to_recover{job="headwater-2",instance="c"}', values: '0 1 1 0x10' }
    promql_expr_test:
      - { expr: *firing, eval_time: 6m, exp_samples: [] }
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="HeadwaterRecoveryStuck",job="headwater"}', value: 1 }

  - name: an idle cluster has no error rate
    interval: 1m
    input_series:
      - { series: 'headwater_http_server_errors_total{job="headwater",instance="a"}', values: '0+10x10' }
      - { series: 'headwater_http_requests_total{job="headwater",instance="a"}', values: '0+100x10' }
      - { series: 'headwater_http_server_errors_total{job="headwater-2",instance="c"}', values: '5x10' }
      - { series: 'headwater_http_requests_total{job="headwater-2",instance="c"}', values: '5x10' }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="HeadwaterServerErrors",job="headwater"}', value: 1 }
    alert_rule_test:
      - alertname: HeadwaterServerErrors
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: headwater, severity: critical }
            exp_annotations:
              summary: headwater fails 10% of requests with a 5xx status
              description: Run `headwater doctor`. If it finds nothing, check for overload.

  - name: long-polls are not slow appends
    interval: 1m
    input_series:
      - { series: 'headwater_http_request_duration_seconds_bucket{job="headwater",instance="a",operation="append",le="2.5"}', values: '0+90x30' }
      - { series: 'headwater_http_request_duration_seconds_bucket{job="headwater",instance="a",operation="append",le="5"}', values: '0+100x30' }
      - { series: 'headwater_http_request_duration_seconds_bucket{job="headwater",instance="a",operation="append",le="+Inf"}', values: '0+100x30' }
      - { series: 'headwater_http_request_duration_seconds_bucket{job="headwater",instance="b",operation="long-poll",le="2.5"}', values: '0+90x30' }
      - { series: 'headwater_http_request_duration_seconds_bucket{job="headwater",instance="b",operation="long-poll",le="5"}', values: '0+100x30' }
      - { series: 'headwater_http_request_duration_seconds_bucket{job="headwater",instance="b",operation="long-poll",le="+Inf"}', values: '0+100x30' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="HeadwaterSlowAppends",job="headwater",instance="a"}', value: 1 }

  - name: a node without a memory limit is never near it
    interval: 1m
    input_series:
      - { series: 'headwater_memory_used_bytes{job="headwater",instance="a"}', values: '80x10' }
      - { series: 'headwater_memory_limit_bytes{job="headwater",instance="a"}', values: '100x10' }
      - { series: 'headwater_memory_used_bytes{job="headwater",instance="b"}', values: '95x10' }
      - { series: 'headwater_memory_limit_bytes{job="headwater",instance="b"}', values: '0x10' }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="HeadwaterMemoryNearLimit",job="headwater",instance="a"}', value: 1 }

  - name: a data disk needs room for two more copies
    interval: 1m
    input_series:
      - { series: 'headwater_data_disk_free_bytes{job="headwater",instance="a"}', values: '6e9x10' }
      - { series: 'headwater_metadata_bytes{job="headwater",instance="a"}', values: '4e9x10' }
      - { series: 'headwater_data_disk_free_bytes{job="headwater",instance="b"}', values: '11e9x10' }
      - { series: 'headwater_metadata_bytes{job="headwater",instance="b"}', values: '4e9x10' }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="HeadwaterDataDiskLow",job="headwater",instance="a"}', value: 1 }

  - name: background work
    interval: 1m
    input_series:
      - { series: 'headwater_archive_snapshot_failing{job="headwater",instance="a"}', values: '1x20' }
      - { series: 'headwater_gc_age_seconds{job="headwater",instance="a"}', values: '0+60x20' }
      - { series: 'headwater_erasure_age_seconds{job="headwater",instance="a"}', values: '65000+60x20' }
      - { series: 'headwater_erasure_deadline_seconds{job="headwater",instance="a"}', values: '86400x20' }
      - { series: 'headwater_erasure_age_seconds{job="monthly",instance="b"}', values: '65000+60x20' }
      - { series: 'headwater_erasure_deadline_seconds{job="monthly",instance="b"}', values: '2592000x20' }
    promql_expr_test:
      - { expr: *firing, eval_time: 14m, exp_samples: [] }
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="HeadwaterArchiveSnapshotFailing",job="headwater"}', value: 1 }
          - { labels: '{alertname="HeadwaterGarbageCollectionStalled",job="headwater"}', value: 1 }
          - { labels: '{alertname="HeadwaterErasureOverdue",job="headwater"}', value: 1 }

  - name: certificates
    interval: 1m
    input_series:
      - { series: 'headwater_tls_expiry_timestamp_seconds{job="headwater",instance="a",role="peer"}', values: '1209900x10' }
      - { series: 'headwater_tls_reload_failing{job="headwater",instance="b",role="client"}', values: '0 0 1x10 0x10' }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="HeadwaterCertificateExpiring",job="headwater",instance="a",role="peer"}', value: 1 }
          - { labels: '{alertname="HeadwaterCertificateReloadFailing",job="headwater",instance="b",role="client"}', value: 1 }

  - name: a policy may leave a decision to the native rule
    interval: 1m
    input_series:
      - { series: 'headwater_policy_fallbacks_total{job="headwater",instance="a",decision="route",cause="trap"}', values: '0+1x20' }
      - { series: 'headwater_policy_fallbacks_total{job="headwater",instance="a",decision="placement",cause="no-answer"}', values: '0+1x20' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="HeadwaterPolicyFailing",job="headwater",decision="route"}', value: 1 }

  - name: a prefix near a limit is reported once, unless the limit is 0
    interval: 1m
    input_series:
      - { series: 'headwater_quota_usage{job="headwater",instance="a",prefix="/a/",resource="bytes"}', values: '89 90x7 10x5' }
      - { series: 'headwater_quota_limit{job="headwater",instance="a",prefix="/a/",resource="bytes"}', values: '100x15' }
      - { series: 'headwater_quota_usage{job="headwater",instance="b",prefix="/a/",resource="bytes"}', values: '89 90x7 10x5' }
      - { series: 'headwater_quota_limit{job="headwater",instance="b",prefix="/a/",resource="bytes"}', values: '100x15' }
      - { series: 'headwater_quota_usage{job="headwater",instance="a",prefix="/a/",resource="streams"}', values: '500x15' }
      - { series: 'headwater_quota_usage{job="headwater",instance="a",prefix="/b/",resource="bytes"}', values: '5x15' }
      - { series: 'headwater_quota_limit{job="headwater",instance="a",prefix="/b/",resource="bytes"}', values: '0x15' }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="HeadwaterQuotaNearLimit",job="headwater",prefix="/a/",resource="bytes"}', value: 1 }
      - { expr: *firing, eval_time: 10m, exp_samples: [] }

  - name: failing subscriptions are reported once, if they keep failing
    interval: 1m
    input_series:
      - { series: 'headwater_subscriptions_failing{job="headwater",instance="a"}', values: '2x12 0x5' }
      - { series: 'headwater_subscriptions_failing{job="headwater",instance="b"}', values: '2x12 0x5' }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="HeadwaterSubscriptionsFailing",job="headwater"}', value: 1 }
      - { expr: *firing, eval_time: 15m, exp_samples: [] }

  - name: policy gauges
    interval: 1m
    input_series:
      - { series: 'headwater_policy_without_effect{job="headwater",instance="a"}', values: '1x20' }
      - { series: 'headwater_refused_streams{job="headwater",instance="a"}', values: '4x20' }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="HeadwaterPolicyNotInEffect",job="headwater",instance="a"}', value: 1 }
          - { labels: '{alertname="HeadwaterStreamsRefused",job="headwater"}', value: 1 }

  - name: a long drain that makes progress is not stuck
    interval: 1m
    input_series:
      - { series: 'headwater_transfers{job="headwater",instance="a"}', values: '9x20' }
      - { series: 'headwater_moves_completed_total{job="headwater",instance="a"}', values: '3x20' }
      - { series: 'headwater_transfers{job="headwater-2",instance="c"}', values: '9x20' }
      - { series: 'headwater_moves_completed_total{job="headwater-2",instance="c"}', values: '3+1x20' }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="HeadwaterTransfersStuck",job="headwater"}', value: 1 }
