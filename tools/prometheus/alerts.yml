# Alert rules for Ringlog. List this file under `rule_files` in prometheus.yml.
#
# Scrape each cluster as a job of its own whose name starts with "ringlog". The thresholds for consumer lag, errors and
# latency depend on the workload: adjust them. `runbook` is a section of Ringlog's manual.
# `ringlog cluster status` and the console evaluate the same rules, from src/cli/cluster/health/checks.rs.
groups:
  - name: ringlog-cluster
    rules:
      - alert: RinglogBrokerDown
        expr: up{job=~"ringlog.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Broker {{ $labels.instance }} does not respond to scrapes.
          runbook: docs/operating/runbooks.md#a-broker-is-down

      - alert: RinglogBrokerFenced
        expr: max by (job) (ringlog_brokers_registered - ringlog_brokers_unfenced) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Fenced brokers in {{ $labels.job }}: {{ $value }}."
          runbook: docs/operating/runbooks.md#a-broker-is-down

      - alert: RinglogBrokerDegraded
        expr: max by (job, broker, directory, symptom) (ringlog_degraded) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.broker }} of {{ $labels.job }} is degraded: {{ $labels.symptom }}{{ with $labels.directory }} in {{ . }}{{ end }}."
          runbook: docs/operating/runbooks.md#a-slow-drive-or-host

      - alert: RinglogNoActiveController
        expr: sum by (job) (ringlog_raft_state{state="leader"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No broker of {{ $labels.job }} is the active controller. Without a quorum, partitions cannot fail over.
          runbook: docs/operating/runbooks.md#the-quorum-is-lost

      - alert: RinglogBrokerCutOff
        expr: ringlog_raft_has_leader == 0 and on (job) sum by (job) (ringlog_raft_state{state="leader"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Broker {{ $labels.instance }} cannot reach the active controller.
          runbook: docs/operating/runbooks.md#a-broker-is-cut-off

  - name: ringlog-replication
    rules:
      - alert: RinglogOfflinePartitions
        expr: max by (job) (ringlog_partitions_leaderless) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions without a leader in {{ $labels.job }}: {{ $value }}."
          runbook: docs/operating/runbooks.md#check-the-cluster

      - alert: RinglogUnderMinIsrPartitions
        expr: sum by (job) (ringlog_partitions_under_min_isr) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions under min ISR in {{ $labels.job }}: {{ $value }}. They refuse acks=all."
          runbook: docs/operating/runbooks.md#a-broker-is-down

      - alert: RinglogUnderReplicatedPartitions
        expr: sum by (job) (ringlog_partitions_under_replicated) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Under-replicated partitions in {{ $labels.job }}: {{ $value }}."
          runbook: docs/operating/runbooks.md#check-the-cluster

      # One restart shrinks many ISRs at once, but not in every 5 minutes of a quarter of an hour.
      - alert: RinglogIsrChurn
        expr: sum by (job) (rate(ringlog_isr_shrinks_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Followers in {{ $labels.job }} keep dropping out of the ISR.
          runbook: docs/operating/runbooks.md#packets-are-lost

  # Only the active controller exports values other than 0.
  - name: ringlog-balancing
    rules:
      - alert: RinglogRepairSuspended
        expr: max by (job) (ringlog_balance_repair_suspended) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: So many brokers of {{ $labels.job }} are down that their replicas are not copied elsewhere.
          runbook: docs/operating/runbooks.md#repair-is-blocked-or-suspended

      - alert: RinglogRepairBlocked
        expr: max by (job) (ringlog_balance_blocked_partitions) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Partitions in {{ $labels.job }} that must move but cannot: {{ $value }}."
          runbook: docs/operating/runbooks.md#repair-is-blocked-or-suspended

  - name: ringlog-compaction
    rules:
      - alert: RinglogCompactionFailing
        expr: ringlog_compaction_uncleanable_partitions > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Partitions that broker {{ $labels.instance }} cannot compact: {{ $value }}."
          runbook: docs/operating/runbooks.md#compaction-fails-or-falls-behind

      # A long pass keeps reading, so it does not count.
      - alert: RinglogCompactionStalled
        expr: ringlog_compaction_due_partitions > 0 and rate(ringlog_compaction_read_bytes_total[10m]) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The cleaner of broker {{ $labels.instance }} is idle. Partitions that are due: {{ $value }}."
          runbook: docs/operating/runbooks.md#compaction-fails-or-falls-behind

      - alert: RinglogUndecodableBatches
        expr: ringlog_compaction_undecodable_batches > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Batches that the cleaner of broker {{ $labels.instance }} cannot decode: {{ $value }}."
          runbook: docs/operating/runbooks.md#compaction-fails-or-falls-behind

  - name: ringlog-tiered-storage
    rules:
      - alert: RinglogRemoteStoreFailing
        expr: ringlog_remote_store_failing > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.instance }} cannot use the object store."
          runbook: docs/operating/tiered-storage.md#problems

      - alert: RinglogUploadsFailing
        expr: ringlog_remote_failing_partitions > 0 unless ringlog_remote_store_failing > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Partitions that broker {{ $labels.instance }} cannot upload: {{ $value }}."
          runbook: docs/operating/tiered-storage.md#problems

      # Keep the threshold above ringlog.remote.upload.interval.ms plus the longest transaction.
      - alert: RinglogUploadLag
        expr: ringlog_remote_upload_lag_seconds > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Uploads of broker {{ $labels.instance }} are {{ $value | humanizeDuration }} behind."
          runbook: docs/operating/tiered-storage.md#problems

  - name: ringlog-host
    rules:
      - alert: RinglogDiskFilling
        expr: >-
          ringlog_disk_free_bytes / ringlog_disk_bytes < 0.15
          or (ringlog_disk_free_bytes / ringlog_disk_bytes < 0.4 and predict_linear(ringlog_disk_free_bytes[1h], 4 * 3600) < 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of broker {{ $labels.instance }} is filling up, with {{ $value | humanizePercentage }} free.
          runbook: docs/operating/runbooks.md#a-disk-is-full

      - alert: RinglogDiskFull
        expr: ringlog_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of broker {{ $labels.instance }} is full, and the broker refuses produce requests.
          runbook: docs/operating/runbooks.md#a-disk-is-full

      - alert: RinglogDiskStalled
        expr: ringlog_disk_stalled == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The disk of broker {{ $labels.instance }} does not complete writes.
          runbook: docs/operating/runbooks.md#a-slow-drive-or-host

      - alert: RinglogDriveNearLimit
        expr: ringlog_drive_produce_bytes_per_second / ringlog_drive_produce_bytes_per_second_max > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The drive of {{ $labels.directory }} on broker {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its maximum produce rate.
          runbook: docs/operating/disks.md#headroom

      - alert: RinglogDirectoryOffline
        expr: ringlog_directory_online == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Data directory {{ $labels.directory }} of broker {{ $labels.instance }} is offline.
          runbook: docs/operating/runbooks.md#a-data-directory-is-offline

      # RinglogDiskFilling covers a broker with one directory.
      - alert: RinglogDirectoryFilling
        expr: >-
          (ringlog_directory_free_bytes / ringlog_directory_bytes < 0.15 or ringlog_directory_full == 1)
          and on (job, instance) count by (job, instance) (ringlog_directory_bytes) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Data directory {{ $labels.directory }} of broker {{ $labels.instance }} is full or nearly full.
          runbook: docs/operating/runbooks.md#a-data-directory-is-nearly-full

      - alert: RinglogDamagedReplicas
        expr: sum by (job, instance) (ringlog_partitions_offline) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Replicas with an unreadable log end on broker {{ $labels.instance }}: {{ $value }}."
          runbook: docs/internals/recovery.md#damage-in-a-segment

      - alert: RinglogFileDescriptors
        expr: process_open_fds{job=~"ringlog.*"} / process_max_fds > 0.7
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Broker {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.
          runbook: docs/operating/monitoring.md#file-descriptors-run-out

      - alert: RinglogChildDown
        expr: ringlog_child_up == 0 or increase(ringlog_child_restarts_total[15m]) > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.child }} of broker {{ $labels.instance }} is down or keeps restarting.
          runbook: docs/operating/monitoring.md#the-registry-or-the-console-is-down

  - name: ringlog-clients
    rules:
      # The lag is large and old, and at the rate of the last 5 minutes it will not be gone in 15 minutes.
      # `max`, because the old and the new coordinator can both export a group while it moves.
      # Leave out groups that lag on purpose with ringlog_consumer_lag_records{group!~"audit|backfill-.*"}.
      - alert: RinglogConsumerLag
        expr: >-
          max by (job, group, topic) (ringlog_consumer_lag_records > 10000 and ringlog_consumer_lag_seconds > 60
          unless predict_linear(ringlog_consumer_lag_records[5m], 900) < 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Group {{ $labels.group }} is {{ $value | humanize }} records behind in topic {{ $labels.topic }}.
          runbook: docs/operating/monitoring.md#consumers-lag

      - alert: RinglogConsumerLagIncomplete
        expr: ringlog_consumer_lag_unknown_partitions > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Partitions missing from the consumer lag of broker {{ $labels.instance }}: {{ $value }}."
          runbook: docs/operating/monitoring.md#consumer-lag

      - alert: RinglogGroupRebalancing
        expr: sum by (job, instance, type) (ringlog_groups{state!~"Empty|Stable"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Groups of type {{ $labels.type }} on broker {{ $labels.instance }} keep rebalancing.
          runbook: docs/operating/groups.md#a-group-keeps-rebalancing

      - alert: RinglogShareDeliveryLimit
        expr: increase(ringlog_share_records_total{event="exhausted"}[15m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Records of share groups on broker {{ $labels.instance }} have reached the delivery limit.
          runbook: docs/operating/groups.md#records-reach-the-delivery-limit

      - alert: RinglogDeadLettersFailing
        expr: ringlog_share_dead_letters_pending > 0 and increase(ringlog_share_dead_letter_failures_total[3m]) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Broker {{ $labels.instance }} cannot write dead letters, which stalls their share groups.
          runbook: docs/operating/groups.md#dead-letters-cannot-be-written

      # The excluded codes are steps of the protocol, not failures.
      - alert: RinglogErrorRate
        expr: >-
          sum by (job, api, code) (rate(ringlog_response_errors_total{
            api=~"Produce|Fetch|OffsetCommit|ShareFetch|ShareAcknowledge",
            code!~"REBALANCE_IN_PROGRESS|STALE_MEMBER_EPOCH|FETCH_SESSION_ID_NOT_FOUND|INVALID_FETCH_SESSION_EPOCH"
          }[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.api }} in {{ $labels.job }} returns {{ $labels.code }} {{ $value | humanize }} times a second."
          runbook: docs/operating/monitoring.md#clients-get-errors

      - alert: RinglogProduceLatency
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(ringlog_request_seconds_bucket{api="Produce"}[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The p99 produce latency of broker {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook: docs/operating/latency.md#finding-the-cause

      # No transaction outlives transaction.max.timeout.ms, 15 minutes by default, unless it hangs or a partition is offline.
      - alert: RinglogTransactionStuck
        expr: ringlog_transaction_max_age_seconds > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A transaction on broker {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}."
          runbook: docs/operating/transactions.md#a-transaction-stays-open

      - alert: RinglogCertificateExpiring
        expr: (ringlog_tls_certificate_expiry_seconds - time()) / 86400 < 14
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Certificate {{ $labels.certificate }} of broker {{ $labels.instance }} expires in {{ $value | printf "%.1f" }} days.
          runbook: docs/operating/monitoring.md#a-certificate-expires

      - alert: RinglogAuditLinesDropped
        expr: increase(ringlog_audit_dropped_lines_total[15m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The audit log of broker {{ $labels.instance }} has lost {{ $value | humanize }} lines.
          runbook: docs/operating/audit.md#dropped-lines

      - alert: RinglogReplicaCorrupt
        expr: ringlog_corrupt_replicas > 0 or increase(ringlog_scrub_failures_total[1h]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Broker {{ $labels.instance }} has found corrupt or unreadable records.
          runbook: docs/operating/disks.md#scrub

      - alert: RinglogScrubBehind
        expr: ringlog_scrub_lag_seconds > 2 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The scrub of broker {{ $labels.instance }} is {{ $value | humanizeDuration }} behind.
          runbook: docs/operating/disks.md#scrub

      # 26 hours allow for a daily backup. A cluster that was never backed up does not fire.
      - alert: RinglogBackupOld
        expr: time() - max by (job) (ringlog_backup_last_success_timestamp_seconds > 0) > 26 * 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The last backup of {{ $labels.job }} finished {{ $value | humanizeDuration }} ago.
          runbook: docs/operating/backup.md#problems
