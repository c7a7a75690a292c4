# Prometheus alert rules. They expect one scrape job per cluster, with "headwater" in its name.
# After a change, run `promtool test rules alerts_test.yaml`.
#
# increase() misses what a node counted before its first scrape. So the alerts for single events also fire
# for a counter that is above zero and was lower or absent an hour ago.
groups:
  - name: headwater-cluster
    rules:
      - alert: HeadwaterNoQuorum
        expr: max by (job) (headwater_raft_quorum) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no quorum, so it cannot create, place or fail over streams"
          description: Run `headwater doctor` to see which voters are missing, and start them.
      - alert: HeadwaterClusterDown
        expr: max by (job) (up{job=~".*headwater.*"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}"
          description: Start the nodes. If they run, check their logs, the scrape token and the certificates.
      - alert: HeadwaterClusterAbsent
        # Service discovery drops the targets of deleted pods, so no `up` series is left to be 0.
        expr: >
          (max by (job) (last_over_time(up{job=~".*headwater.*"}[1d])) unless max by (job) (up))
          or absent_over_time(up{job=~".*headwater.*"}[1d])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Prometheus has no targets for {{ or $labels.job "any Headwater cluster" }}'
          description: Check that the nodes exist, and that their scrape job has "headwater" in its name.
      - alert: HeadwaterNoNodeReady
        expr: max by (job) (headwater_ready) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} is ready"
          description: Run `headwater doctor`. The /ready endpoint of each node gives its reason.
      - alert: HeadwaterNodeDown
        expr: up{job=~".*headwater.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: Check that the node runs and has finished starting, and check the scrape token.
      - alert: HeadwaterNodeNotReady
        expr: headwater_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running but not serving"
          description: Its /ready endpoint gives the reason.
      - alert: HeadwaterPeerUnreachable
        expr: min by (job, peer) (headwater_peer_reachable) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.job }} does not respond to a peer"
          description: Start the node or check the network. If it is gone for good, run `headwater remove`.
      - alert: HeadwaterNodeSetAside
        # A node without a quorum may report an old verdict.
        expr: >
          max by (job, node_id, evidence) (
            headwater_node_set_aside unless on (job, instance) headwater_raft_quorum == 0) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node_id }} of {{ $labels.job }} is set aside: {{ $labels.evidence }}"
          description: Run `headwater doctor` to see why and since when. The node returns by itself once the fault ends.
      - alert: HeadwaterFrequentElections
        expr: max by (job) (changes(headwater_raft_term[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} keeps electing leaders"
          description: Check the disks of the data directories, the network and --peer-rtt.
      - alert: HeadwaterReplicaDiverged
        expr: >
          increase(headwater_raft_state_differences_total[1h]) > 0
          or (max_over_time(headwater_raft_state_differences_total[1h]) > 0
            unless max_over_time(headwater_raft_state_differences_total[1h])
              <= last_over_time(headwater_raft_state_differences_total[1d] offset 1h))
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found that the metadata differs between nodes"
          description: A minority repairs itself. Run `headwater doctor` to confirm that it did.
      - alert: HeadwaterClockSkew
        expr: >
          increase(headwater_raft_clocks_wrong_total[1h]) > 0
          or (max_over_time(headwater_raft_clocks_wrong_total[1h]) > 0
            unless max_over_time(headwater_raft_clocks_wrong_total[1h])
              <= last_over_time(headwater_raft_clocks_wrong_total[1d] offset 1h))
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differed from those of its peers"
          description: Check time synchronization. Stream expiry and token lifetimes depend on it.
      - alert: HeadwaterUpgradeNotFinalized
        expr: min by (job) (headwater_latest_version) > max by (job) (headwater_cluster_version)
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "The nodes of {{ $labels.job }} support a newer cluster version than it uses"
          description: Finalize the upgrade when you no longer need to roll back.

  - name: headwater-storage
    rules:
      - alert: HeadwaterStoreFailing
        expr: headwater_store_failing == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Requests from {{ $labels.instance }} to the store are failing"
          description: Run `headwater doctor` to see the store's error.
      - alert: HeadwaterStoreFull
        expr: headwater_store_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The store rejects writes from {{ $labels.instance }} for lack of space"
          description: Add space, or delete or trim streams.
      - alert: HeadwaterWalStoreFailing
        expr: headwater_wal_store_failing == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Requests from {{ $labels.instance }} to its WAL store are failing"
          description: Run `headwater doctor` to see the WAL store and its error.
      - alert: HeadwaterWalStoreFull
        expr: headwater_wal_store_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The WAL store rejects writes from {{ $labels.instance }} for lack of space"
          description: Add space to the WAL store.
      - alert: HeadwaterSlowWalFlushes
        expr: histogram_quantile(0.99, rate(headwater_wal_flush_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "1% of the WAL flushes of {{ $labels.instance }} take more than 1s"
          description: Every append waits for a flush. Check the store's latency and its rate limits.
      - alert: HeadwaterArchiveStalled
        expr: headwater_archive_lag_entries > 0 and changes(headwater_archived_index[2m]) == 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "The leader {{ $labels.instance }} cannot archive metadata in the store"
          description: Requests that change metadata fail until it can. Run `headwater doctor`.
      - alert: HeadwaterDataDiskLow
        expr: (headwater_data_disk_free_bytes > 0) < 2.5 * headwater_metadata_bytes + 256 * 1024 * 1024
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The data directory of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free"
          description: A full disk stops the node, and catching up can take two more copies of the metadata. Enlarge the volume.
      - alert: HeadwaterArchiveSnapshotFailing
        expr: max by (job) (headwater_archive_snapshot_failing) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} cannot write a snapshot of its metadata archive"
          description: The archive grows, and a restore takes longer. Run `headwater doctor` to see the cause.
      - alert: HeadwaterGarbageCollectionStalled
        expr: max by (job) (headwater_gc_age_seconds) > 900
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has not collected garbage for {{ $value | humanizeDuration }}"
          description: The store grows until it does. Run `headwater doctor` to see the cause.
      - alert: HeadwaterErasureOverdue
        # An erasure starts after half the deadline. A node without a quorum may report an old age.
        expr: min by (job) (headwater_erasure_age_seconds / headwater_erasure_deadline_seconds > 0) > 0.75
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has used {{ $value | humanizePercentage }} of its deadline for erasure"
          description: Run `headwater purge --wait`, which names what holds it up.
      - alert: HeadwaterRecoveryStuck
        expr: max by (job) (headwater_sessions_to_recover) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has not replayed the WAL of a failed node"
          description: That node's streams are unavailable until it does. Run `headwater doctor`.
      - alert: HeadwaterDataLoss
        expr: >
          max by (job) (headwater_damaged_streams) > 0
          or increase(headwater_stream_damaged_streams_total[1h]) > 0
          or (max_over_time(headwater_stream_damaged_streams_total[1h]) > 0
            unless max_over_time(headwater_stream_damaged_streams_total[1h])
              <= last_over_time(headwater_stream_damaged_streams_total[1d] offset 1h))
          or increase(headwater_stream_unknown_records_total[1h]) > 0
          or (max_over_time(headwater_stream_unknown_records_total[1h]) > 0
            unless max_over_time(headwater_stream_unknown_records_total[1h])
              <= last_over_time(headwater_stream_unknown_records_total[1d] offset 1h))
        labels: { severity: critical }
        annotations:
          summary: "{{ or $labels.instance $labels.job }} found that acknowledged data or metadata is missing"
          description: Run `headwater doctor` and `headwater verify`, and find out what deletes from the store.

  - name: headwater-requests
    rules:
      - alert: HeadwaterServerErrors
        expr: >
          sum by (job) (rate(headwater_http_server_errors_total[5m]))
          / sum by (job) (rate(headwater_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} fails {{ $value | humanizePercentage }} of requests with a 5xx status"
          description: Run `headwater doctor`. If it finds nothing, check for overload.
      - alert: HeadwaterSlowAppends
        expr: >
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(headwater_http_request_duration_seconds_bucket{operation="append"}[5m])
          )) > 2.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "1% of the appends on {{ $labels.instance }} take more than 2.5s"
          description: Compare with the latency of WAL flushes and proposals. Slow uploads count too.
      - alert: HeadwaterMemoryNearLimit
        expr: headwater_memory_used_bytes / (headwater_memory_limit_bytes > 0) > 0.75
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit"
          description: It refuses new streams at 87.5%. Raise --memory-limit.
      - alert: HeadwaterCertificateExpiring
        expr: headwater_tls_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.role }} certificate of {{ $labels.instance }} expires within 14 days"
          description: Replace its files. The node reloads them without a restart.
      - alert: HeadwaterCertificateReloadFailing
        expr: headwater_tls_reload_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load its {{ $labels.role }} certificate files"
          description: It uses the previous certificate, but would fail to restart. Its log gives the cause.

  - name: headwater-quotas
    rules:
      - alert: HeadwaterQuotaNearLimit
        # A limit of 0 blocks a prefix on purpose.
        expr: max by (job, prefix, resource) (headwater_quota_usage / (headwater_quota_limit > 0)) >= 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.prefix }} uses {{ $value | humanizePercentage }} of its quota of {{ $labels.resource }}"
          description: Requests are refused at the limit. Run `headwater usage`, and free space or raise the quota.

  - name: headwater-subscriptions
    rules:
      - alert: HeadwaterSubscriptionsFailing
        expr: max by (job) (headwater_subscriptions_failing) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The wakes of {{ $value }} subscriptions of {{ $labels.job }} keep failing"
          description: Run `headwater subscriptions`, and repair the receivers or delete the subscriptions.

  - name: headwater-placement
    rules:
      - alert: HeadwaterPolicyFailing
        expr: sum by (job, decision) (rate(headwater_policy_fallbacks_total{cause!="no-answer"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The policy of {{ $labels.job }} fails {{ $labels.decision }} decisions"
          description: Run `headwater policy log`, and fix the policy or roll it back.
      - alert: HeadwaterPolicyNotInEffect
        expr: headwater_policy_without_effect == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The active policy is not in effect on {{ $labels.instance }}"
          description: Run `headwater cluster` to see the reason.
      - alert: HeadwaterStreamsRefused
        expr: max by (job) (headwater_refused_streams) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The policy of {{ $labels.job }} refuses to place {{ $value }} streams"
          description: Run `headwater doctor` to see the reasons. Add eligible nodes or change the policy.
      - alert: HeadwaterTransfersStuck
        expr: >
          max by (job) (headwater_transfers) > 0
          unless sum by (job) (increase(headwater_moves_completed_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} pending transfers and completes none"
          description: Run `headwater doctor` to see what blocks them.
