# Unit tests of alerts.yml: tools/prometheus/check runs them. Each compares the whole set of firing alerts.
rule_files:
  - alerts.yml

tests:
  - name: a restart, a short backlog and routine errors fire nothing
    interval: 1m
    input_series:
      - {series: 'up{job="ringlog", instance="a"}', values: 1x5 0 1x30}
      - {series: 'up{job="node", instance="a"}', values: 0x40}
      - {series: 'ringlog_raft_state{job="ringlog", instance="a", state="leader"}', values: 1x4 0x35}
      - {series: 'ringlog_raft_state{job="ringlog", instance="b", state="leader"}', values: 0x4 1x35}
      - {series: 'ringlog_partitions_under_replicated{job="ringlog", instance="b", shard="0"}', values: 0x5 90x5 0x30}
      - {series: 'ringlog_isr_shrinks_total{job="ringlog", instance="b", shard="0"}', values: 0x5 90x35}
      - {series: 'ringlog_balance_blocked_partitions{job="ringlog", instance="b"}', values: 0x5 3x5 0x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="b", group="g", topic="t"}', values: 50000x10 0x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="b", group="g", topic="t"}', values: 0+60x10 0x30}
      - {series: 'ringlog_groups{job="ringlog", instance="a", type="consumer", state="Reconciling"}', values: 1x10 0x30}
      - {series: 'ringlog_groups{job="ringlog", instance="a", type="share", state="Stable"}', values: 5x40}
      - {series: 'ringlog_share_records_total{job="ringlog", instance="a", event="exhausted"}', values: 7x40}
      - {series: 'ringlog_share_dead_letters_pending{job="ringlog", instance="a"}', values: 3x40}
      - {series: 'ringlog_share_dead_letter_failures_total{job="ringlog", instance="a"}', values: 0x5 9x35}
      - {series: 'ringlog_drive_produce_bytes_per_second{job="ringlog", instance="a", directory="/d1"}', values: 10x5 99x5 60x30}
      - {series: 'ringlog_drive_produce_bytes_per_second_max{job="ringlog", instance="a", directory="/d1"}', values: 100x42}
      - {series: 'ringlog_disk_bytes{job="ringlog", instance="a"}', values: 1000x40}
      - {series: 'ringlog_disk_free_bytes{job="ringlog", instance="a"}', values: 300x40}
      - {series: 'ringlog_tls_certificate_expiry_seconds{job="ringlog", instance="a", certificate="peer"}', values: 2592000x40}
      - {series: 'ringlog_audit_dropped_lines_total{job="ringlog", instance="a"}', values: 3x40}
      - {series: 'ringlog_child_up{job="ringlog", instance="a", child="registry"}', values: 1x40}
      - {series: 'ringlog_child_restarts_total{job="ringlog", instance="a", child="registry"}', values: 0x5 1x35}
      - {series: 'ringlog_corrupt_replicas{job="ringlog", instance="a"}', values: 0x40}
      - {series: 'ringlog_scrub_failures_total{job="ringlog", instance="a"}', values: 1x40}
      - {series: 'ringlog_scrub_lag_seconds{job="ringlog", instance="a"}', values: 600x40}
      - {series: 'ringlog_remote_store_failing{job="ringlog", instance="a"}', values: 0x5 1x5 0x30}
      - {series: 'ringlog_remote_upload_lag_seconds{job="ringlog", instance="a"}', values: 600x40}
      - {series: 'ringlog_compaction_uncleanable_partitions{job="ringlog", instance="a"}', values: 0x5 1x5 0x30}
      - {series: 'ringlog_compaction_due_partitions{job="ringlog", instance="a"}', values: 3x40}
      - {series: 'ringlog_compaction_read_bytes_total{job="ringlog", instance="a"}', values: 0+1000x40}
      - {series: 'ringlog_compaction_due_partitions{job="ringlog", instance="b"}', values: 0x40}
      - {series: 'ringlog_compaction_read_bytes_total{job="ringlog", instance="b"}', values: 0x40}
      - {series: 'process_open_fds{job="node", instance="a"}', values: 99x40}
      - {series: 'ringlog_transaction_max_age_seconds{job="ringlog", instance="a"}', values: 0+60x16 0x23}
      - {series: 'process_max_fds{job="node", instance="a"}', values: 100x40}
      - series: 'ringlog_response_errors_total{job="ringlog", instance="a", api="Fetch", code="FETCH_SESSION_ID_NOT_FOUND"}'
        values: 0+600x40
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 35m, exp_samples: []}

  - name: a lost quorum is one alert for the cluster, not one for each broker
    interval: 1m
    input_series:
      - {series: 'up{job="ringlog", instance="b"}', values: 0x5}
      - {series: 'ringlog_raft_state{job="ringlog", instance="a", state="leader"}', values: 0x5}
      - {series: 'ringlog_raft_has_leader{job="ringlog", instance="a"}', values: 0x5}
      - {series: 'ringlog_raft_state{job="ringlog-other", instance="x", state="leader"}', values: 1x5}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RinglogBrokerDown", job="ringlog"}', value: 1}
          - {labels: '{alertname="RinglogNoActiveController", job="ringlog"}', value: 1}

  - name: every other alert fires on its condition
    interval: 1m
    input_series:
      - {series: 'ringlog_brokers_registered{job="ringlog", instance="a"}', values: 3x30}
      - {series: 'ringlog_brokers_unfenced{job="ringlog", instance="a"}', values: 2x30}
      - {series: 'ringlog_raft_state{job="ringlog", instance="a", state="leader"}', values: 1x30}
      - {series: 'ringlog_raft_has_leader{job="ringlog", instance="b"}', values: 0x30}
      - {series: 'ringlog_partitions_leaderless{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_partitions_under_min_isr{job="ringlog", instance="a", shard="0"}', values: 1x30}
      - {series: 'ringlog_partitions_under_replicated{job="ringlog", instance="a", shard="0"}', values: 1x30}
      - {series: 'ringlog_isr_shrinks_total{job="ringlog", instance="a", shard="0"}', values: 0+1x30}
      - {series: 'ringlog_balance_repair_suspended{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_balance_blocked_partitions{job="ringlog", instance="a"}', values: 4x30}
      # One disk is nearly full, and the other one will be within four hours.
      - {series: 'ringlog_disk_bytes{job="ringlog", instance="a"}', values: 1000x30}
      - {series: 'ringlog_disk_free_bytes{job="ringlog", instance="a"}', values: 100x30}
      - {series: 'ringlog_disk_bytes{job="ringlog", instance="b"}', values: 1000x30}
      - {series: 'ringlog_disk_free_bytes{job="ringlog", instance="b"}', values: 390-3x30}
      - {series: 'ringlog_disk_full{job="ringlog", instance="a"}', values: 1x30}
      # Broker b has only one directory.
      - {series: 'ringlog_directory_bytes{job="ringlog", instance="a", directory="/d1"}', values: 1000x30}
      - {series: 'ringlog_directory_free_bytes{job="ringlog", instance="a", directory="/d1"}', values: 100x30}
      - {series: 'ringlog_directory_bytes{job="ringlog", instance="a", directory="/d2"}', values: 1000x30}
      - {series: 'ringlog_directory_free_bytes{job="ringlog", instance="a", directory="/d2"}', values: 900x30}
      - {series: 'ringlog_directory_online{job="ringlog", instance="a", directory="/d3"}', values: 0x30}
      - {series: 'ringlog_directory_bytes{job="ringlog", instance="b", directory="/d1"}', values: 1000x30}
      - {series: 'ringlog_directory_free_bytes{job="ringlog", instance="b", directory="/d1"}', values: 100x30}
      - {series: 'ringlog_degraded{job="ringlog", instance="a", broker="2", symptom="process_pauses"}', values: 1x30}
      - {series: 'ringlog_degraded{job="ringlog", instance="b", broker="2", symptom="process_pauses"}', values: 1x30}
      - {series: 'ringlog_disk_stalled{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_drive_produce_bytes_per_second{job="ringlog", instance="a", directory="/d1"}', values: 90x30}
      - {series: 'ringlog_drive_produce_bytes_per_second_max{job="ringlog", instance="a", directory="/d1"}', values: 100x30}
      - {series: 'ringlog_drive_produce_bytes_per_second{job="ringlog", instance="a", directory="/d2"}', values: 90x30}
      - {series: 'ringlog_partitions_offline{job="ringlog", instance="a", shard="0"}', values: 1x30}
      - {series: 'ringlog_tls_certificate_expiry_seconds{job="ringlog", instance="a", certificate="peer"}', values: 864000x30}
      - {series: 'ringlog_audit_dropped_lines_total{job="ringlog", instance="a"}', values: 0+1x30}
      - {series: 'ringlog_child_up{job="ringlog", instance="a", child="registry"}', values: 0x30}
      - {series: 'ringlog_child_restarts_total{job="ringlog", instance="a", child="console"}', values: 0+1x30}
      - {series: 'ringlog_corrupt_replicas{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_scrub_lag_seconds{job="ringlog", instance="a"}', values: 200000x30}
      - {series: 'process_open_fds{job="ringlog", instance="a"}', values: 75x30}
      - {series: 'ringlog_transaction_max_age_seconds{job="ringlog", instance="a"}', values: 0+60x30}
      - {series: 'process_max_fds{job="ringlog", instance="a"}', values: 100x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="a", group="g", topic="t"}', values: 20000x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="b", group="g", topic="t"}', values: 15000x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="a", group="g", topic="t"}', values: 0+60x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="b", group="g", topic="t"}', values: 0+60x30}
      - {series: 'ringlog_remote_store_failing{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_remote_failing_partitions{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_remote_failing_partitions{job="ringlog", instance="b"}', values: 1x30}
      - {series: 'ringlog_remote_upload_lag_seconds{job="ringlog", instance="a"}', values: 4000x30}
      - {series: 'ringlog_compaction_uncleanable_partitions{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_compaction_due_partitions{job="ringlog", instance="a"}', values: 3x30}
      - {series: 'ringlog_compaction_read_bytes_total{job="ringlog", instance="a"}', values: 1000x30}
      - {series: 'ringlog_compaction_undecodable_batches{job="ringlog", instance="a"}', values: 1x30}
      - {series: 'ringlog_consumer_lag_unknown_partitions{job="ringlog", instance="a"}', values: 2x30}
      - {series: 'ringlog_groups{job="ringlog", instance="a", type="consumer", state="Reconciling"}', values: 1x30}
      - {series: 'ringlog_share_records_total{job="ringlog", instance="a", event="exhausted"}', values: 0x15 1x15}
      - {series: 'ringlog_share_dead_letters_pending{job="ringlog", instance="a"}', values: 3x30}
      - {series: 'ringlog_share_dead_letter_failures_total{job="ringlog", instance="a"}', values: 0+60x30}
      - series: 'ringlog_response_errors_total{job="ringlog", instance="a", api="Produce", code="NOT_ENOUGH_REPLICAS"}'
        values: 0+600x30
      - {series: 'ringlog_request_seconds_bucket{job="ringlog", instance="a", api="Produce", le="0.25"}', values: 0+90x30}
      - {series: 'ringlog_request_seconds_bucket{job="ringlog", instance="a", api="Produce", le="0.5"}', values: 0+100x30}
      - {series: 'ringlog_request_seconds_bucket{job="ringlog", instance="a", api="Produce", le="+Inf"}', values: 0+100x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="RinglogBrokerFenced"}', value: 1}
          - {labels: '{alertname="RinglogBrokerCutOff"}', value: 1}
          - {labels: '{alertname="RinglogOfflinePartitions"}', value: 1}
          - {labels: '{alertname="RinglogUnderMinIsrPartitions"}', value: 1}
          - {labels: '{alertname="RinglogUnderReplicatedPartitions"}', value: 1}
          - {labels: '{alertname="RinglogIsrChurn"}', value: 1}
          - {labels: '{alertname="RinglogRepairSuspended"}', value: 1}
          - {labels: '{alertname="RinglogRepairBlocked"}', value: 1}
          - {labels: '{alertname="RinglogCompactionFailing"}', value: 1}
          - {labels: '{alertname="RinglogCompactionStalled"}', value: 1}
          - {labels: '{alertname="RinglogUndecodableBatches"}', value: 1}
          - {labels: '{alertname="RinglogRemoteStoreFailing"}', value: 1}
          - {labels: '{alertname="RinglogUploadsFailing"}', value: 1}
          - {labels: '{alertname="RinglogUploadLag"}', value: 1}
          - {labels: '{alertname="RinglogDiskFilling"}', value: 2}
          - {labels: '{alertname="RinglogDiskFull"}', value: 1}
          - {labels: '{alertname="RinglogBrokerDegraded"}', value: 1}
          - {labels: '{alertname="RinglogDiskStalled"}', value: 1}
          - {labels: '{alertname="RinglogDriveNearLimit"}', value: 1}
          - {labels: '{alertname="RinglogDirectoryOffline"}', value: 1}
          - {labels: '{alertname="RinglogDirectoryFilling"}', value: 1}
          - {labels: '{alertname="RinglogDamagedReplicas"}', value: 1}
          - {labels: '{alertname="RinglogFileDescriptors"}', value: 1}
          - {labels: '{alertname="RinglogChildDown"}', value: 2}
          - {labels: '{alertname="RinglogConsumerLag"}', value: 1}
          - {labels: '{alertname="RinglogConsumerLagIncomplete"}', value: 1}
          - {labels: '{alertname="RinglogGroupRebalancing"}', value: 1}
          - {labels: '{alertname="RinglogShareDeliveryLimit"}', value: 1}
          - {labels: '{alertname="RinglogDeadLettersFailing"}', value: 1}
          - {labels: '{alertname="RinglogErrorRate"}', value: 1}
          - {labels: '{alertname="RinglogProduceLatency"}', value: 1}
          - {labels: '{alertname="RinglogTransactionStuck"}', value: 1}
          - {labels: '{alertname="RinglogCertificateExpiring"}', value: 1}
          - {labels: '{alertname="RinglogAuditLinesDropped"}', value: 1}
          - {labels: '{alertname="RinglogReplicaCorrupt"}', value: 1}
          - {labels: '{alertname="RinglogScrubBehind"}', value: 1}
    alert_rule_test:
      - alertname: RinglogConsumerLag
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: ringlog, group: g, topic: t}
            exp_annotations:
              summary: Group g is 20k records behind in topic t.
              runbook: docs/operating/monitoring.md#consumers-lag

  - name: a consumer is behind only if its lag is large, old and lasting
    interval: 1m
    input_series:
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="a", group="keeps-up", topic="t"}', values: 24000x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="a", group="keeps-up", topic="t"}', values: 4x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="a", group="small", topic="t"}', values: 11x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="a", group="small", topic="t"}', values: 0+60x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="a", group="stopped", topic="t"}', values: 21420x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="a", group="stopped", topic="t"}', values: 0+60x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="a", group="slow", topic="t"}', values: 900000-1000x30}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="a", group="slow", topic="t"}', values: 0+50x30}
      - {series: 'ringlog_consumer_lag_records{job="ringlog", instance="a", group="catches-up", topic="t"}', values: 900000-70000x12 0x18}
      - {series: 'ringlog_consumer_lag_seconds{job="ringlog", instance="a", group="catches-up", topic="t"}', values: 0+50x12 0x18}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RinglogConsumerLag"}', value: 2}

  - name: only a cluster whose backups have stopped fires
    interval: 5m
    input_series:
      - {series: 'ringlog_backup_last_success_timestamp_seconds{job="ringlog", instance="a"}', values: 1x330}
      - {series: 'ringlog_backup_last_success_timestamp_seconds{job="ringlog-daily", instance="a"}', values: 1x290 87000x40}
      - {series: 'ringlog_backup_last_success_timestamp_seconds{job="ringlog-never", instance="a"}', values: 0x330}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="RinglogBackupOld", job="ringlog"}', value: 1}
