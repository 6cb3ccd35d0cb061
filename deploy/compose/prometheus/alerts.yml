groups:
  - name: vltava
    rules:
      - alert: BrokerDown
        expr: up{job="vltava"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"

      - alert: QuorumLost
        expr: vltava_quorum_lost == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost the metadata quorum: what it reports of brokers and partitions is stale"

      - alert: NoController
        # Nodes that wait for a quorum at start-up do not publish the metric yet.
        expr: (sum(vltava_active_controller) or 0 * count(up{job="vltava"})) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes say that they lead the metadata quorum"

      - alert: PartitionsOffline
        expr: max(vltava_offline_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: clients cannot write or read them"

      - alert: PartitionsUnderMinIsr
        expr: sum(vltava_under_min_isr_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse acks=all: fewer replicas are in sync than min.insync.replicas"

      - alert: PartitionsUnderReplicated
        expr: sum(vltava_under_replicated_partitions) > 0
        # A restart takes less.
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica out of sync"

      - alert: LogDirectoryFailed
        expr: vltava_log_dir_online == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log_dir }} of {{ $labels.instance }} has failed"

      - alert: LogDirectoryNearlyFull
        expr: vltava_log_dir_usable_bytes >= 0 and vltava_log_dir_usable_bytes < 1e9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log_dir }} of {{ $labels.instance }} has {{ $value | humanize1024 }}B left"

      - alert: SetAsideLastCopy
        expr: vltava_set_aside_last_copies > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has set aside what may be the last copy ({{ $labels.reason }}); run vltava set-aside list {{ $labels.log_dir }}"

      - alert: LogLinesDropped
        expr: increase(vltava_logging_dropped_lines_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops lines of its {{ $labels.log }} log"

      - alert: LogsUncleanable
        expr: vltava_cleaner_uncleanable_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} compacted logs of {{ $labels.instance }} cannot be compacted and grow"

      - alert: CompactionStopped
        # A pass over a large log may keep a thread for long.
        expr: vltava_cleaner_time_since_last_run_seconds > 21600
        labels: {severity: warning}
        annotations:
          summary: "the log cleaner of {{ $labels.instance }} has not looked for work for {{ $value | humanizeDuration }}"

      - alert: FlushesSlow
        expr: >-
          histogram_quantile(0.99, sum by (le, instance, log_dir) (rate(vltava_log_flush_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "one flush in a hundred of {{ $labels.log_dir }} on {{ $labels.instance }} takes {{ $value | humanizeDuration }}"

      - alert: CertificateExpiring
        # Trust stores often keep authorities that nothing uses any more, so only key stores count.
        # A short-lived certificate counts only in the last seventh of its lifetime, when its renewal is overdue.
        expr: |
          vltava_tls_certificate_expiry_timestamp_seconds{store="keystore"} - time() < 14 * 86400
          unless vltava_tls_certificate_expiry_timestamp_seconds{store="keystore"} - time() >= vltava_tls_certificate_lifetime_seconds / 7
        labels: {severity: warning}
        annotations:
          summary: "the certificate {{ $labels.subject }} of listener {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: CertificateExpiring
        expr: |
          vltava_tls_certificate_expiry_timestamp_seconds{store="keystore"} - time() < 3 * 86400
          unless vltava_tls_certificate_expiry_timestamp_seconds{store="keystore"} - time() >= vltava_tls_certificate_lifetime_seconds / 7
        labels: {severity: critical}
        annotations:
          summary: "the certificate {{ $labels.subject }} of listener {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: GroupLate
        # Brokers of older releases have only the series for partitions.
        expr: max by (group, topic) (vltava_group_topic_lag_seconds or vltava_group_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"

      - alert: QueueLate
        # Twice the default of vltava.share.redelivery.backoff.max.ms, because a record ages during its back-off too.
        expr: max by (group, topic) (vltava_share_topic_oldest_record_seconds or vltava_share_oldest_record_seconds) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "queue {{ $labels.group }} has not finished a record of {{ $labels.topic }} after {{ $value | humanizeDuration }}"

      - alert: DeadLettersBlocked
        expr: max by (group) (vltava_share_dead_letters_blocked) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "queue {{ $labels.group }} cannot write its dead letters; see vltava queues describe"

      - alert: TransactionHanging
        # The default of transaction.max.timeout.ms: by then the coordinator has aborted every transaction that it knows.
        expr: vltava_oldest_open_transaction_age_seconds > 900
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a transaction has blocked read_committed consumers of {{ $labels.topic }}-{{ $labels.partition }} for {{ $value | humanizeDuration }}"

      - alert: MirrorNotCopying
        expr: sum by (mirror) (vltava_mirror_partitions{state=~"failing|offline|promoting|stopped"} or vltava_mirror_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "mirror {{ $labels.mirror }} does not copy everything; see vltava mirror status"

      - alert: SchemaRegistryUnavailable
        expr: vltava_schema_registry_available == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the schema registry on {{ $labels.instance }} cannot read _schemas"

      - alert: ObjectStoreUnavailable
        expr: vltava_remote_store_available == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store: old records are unreadable, and its disks fill"

      - alert: BackupOverdue
        expr: max(vltava_backup_overdue) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the cluster has no recent backup point; see vltava doctor"

      - alert: UploadsFailing
        expr: sum by (topic) (vltava_remote_failing_upload_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "uploads of {{ $labels.topic }} fail, so its records stay on disk; see vltava doctor"

      - alert: UploadsFallingBehind
        # The least lag of half an hour has grown by a gigabyte. A steady lag may be intended (remote.copy.lag.ms).
        expr: >-
          sum by (topic) (min_over_time(vltava_remote_upload_lag_bytes[30m])
            - min_over_time(vltava_remote_upload_lag_bytes[30m] offset 30m)) > 1e9
        for: 45m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} is written faster than it is uploaded"

      - alert: RemoteRecordsUnreadable
        expr: sum by (topic) (vltava_remote_unreadable_partitions) > 0
        labels: {severity: critical}
        annotations:
          summary: "an object of {{ $labels.topic }} is corrupt or missing; see vltava doctor"

      - alert: RemoteDeletionsFailing
        expr: vltava_remote_deletions_failing == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot delete obsolete objects, so deleted records stay in the object store"

      - alert: ClockSkewed
        expr: abs(vltava_clock_skew_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from the other nodes'; synchronize the clocks"

      - alert: JobOverdue
        expr: vltava_job_overdue == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the job {{ $labels.name }} of {{ $labels.instance }} is overdue; see vltava doctor"

      - alert: MetricsWithheld
        # The alerts on groups, queues, transactions, mirrors and uploads cannot fire meanwhile.
        expr: vltava_metrics_withheld == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} withholds the series of topics and groups; give Prometheus the metrics token"

      - alert: RestoreCatalogStale
        expr: vltava_remote_catalog_failing == 1 and vltava_remote_store_available == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot save configs or positions for a restore; see vltava doctor"

      - alert: RemoteClaimFailing
        expr: vltava_remote_claim_failing == 1 and vltava_remote_store_available == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot renew the claim to the object store; see vltava doctor"

      - alert: RemoteSecondWriter
        expr: max without (instance, pod) (vltava_remote_second_writer) > 0
        labels: {severity: critical}
        annotations:
          summary: "Uploads have stopped, because a cluster from the same disks uses the object store; see vltava doctor"

      - alert: RemoteHistoryShared
        expr: max without (instance, pod) (vltava_remote_former_directories) > 0
        labels: {severity: warning}
        annotations:
          summary: "Tiered history is in a directory that the cluster has forked from; see vltava doctor"

      - alert: RemoteSegmentsNearLimit
        expr: max without (instance, pod) (vltava_remote_cluster_segments / vltava_remote_cluster_segments_limit) > 0.75
        labels: {severity: warning}
        annotations:
          summary: "uploads will fail at the limit of remote segments; raise the upload interval or shorten retention"

      - alert: BalancerBlocked
        # Only the active controller reports. Uneven bytes alone put nothing at risk.
        expr: max without (instance, pod) (vltava_balancer_obstacles{lasting="true", reason!="bytes"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the balancer lacks brokers or disk space ({{ $labels.reason }}); see vltava balancer status"

      - alert: BalancerPaused
        expr: max without (instance, pod) (vltava_balancer_paused) == 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "the balancer is paused, so it replaces no lost replica; run vltava balancer resume"
