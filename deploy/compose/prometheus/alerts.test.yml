# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 5s

tests:
  - name: the survivor of three reports a lost quorum until it is back
    interval: 5s
    input_series:
      - series: vltava_quorum_lost{instance="a"}
        values: 0 1x8 0
    alert_rule_test:
      - alertname: QuorumLost
        eval_time: 10s
      - alertname: QuorumLost
        eval_time: 25s
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a has lost the metadata quorum: what it reports of brokers and partitions is stale"
      - alertname: QuorumLost
        eval_time: 50s

  - name: nodes that wait for a quorum at start-up publish no controller metric
    interval: 5s
    input_series:
      - series: up{job="vltava", instance="a"}
        values: 1x10
    alert_rule_test:
      - alertname: NoController
        eval_time: 40s
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "0 nodes say that they lead the metadata quorum"

  - name: dropped log lines are reported
    interval: 1m
    input_series:
      - series: vltava_logging_dropped_lines_total{instance="a", log="main"}
        values: 0 0 7
      - series: vltava_logging_dropped_lines_total{instance="a", log="audit"}
        values: 0 0 0
    alert_rule_test:
      - alertname: LogLinesDropped
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, log: main}
            exp_annotations:
              summary: "a drops lines of its main log"

  - name: a stopped mirror is reported
    interval: 1m
    input_series:
      - series: vltava_mirror_partitions{mirror="old", state="stopped"}
        values: 1x10
      - series: vltava_mirror_partitions{mirror="other", state="caught up"}
        values: 1x10
      - series: vltava_mirror_problems{mirror="other"}
        values: 0x10
    alert_rule_test:
      - alertname: MirrorNotCopying
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, mirror: old}
            exp_annotations:
              summary: "mirror old does not copy everything; see vltava mirror status"

  - name: a lasting outage of the schema registry is reported
    interval: 1m
    input_series:
      - series: vltava_schema_registry_available{instance="a"}
        values: 1 0 0
      - series: vltava_schema_registry_available{instance="b"}
        values: 1 1 0
    alert_rule_test:
      - alertname: SchemaRegistryUnavailable
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "the schema registry on a cannot read _schemas"

  - name: a late queue and lastingly blocked dead letters are reported
    interval: 1m
    input_series:
      - series: vltava_share_dead_letters_blocked{group="stuck", topic="jobs", partition="0"}
        values: 1x6
      - series: vltava_share_dead_letters_blocked{group="fine", topic="jobs", partition="0"}
        values: 0x5 1
      - series: vltava_share_oldest_record_seconds{group="stuck", topic="jobs", partition="0"}
        values: 2400x6
      - series: vltava_share_oldest_record_seconds{group="fine", topic="jobs", partition="0"}
        values: 900x6
    alert_rule_test:
      - alertname: DeadLettersBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, group: stuck}
            exp_annotations:
              summary: "queue stuck cannot write its dead letters; see vltava queues describe"
      - alertname: QueueLate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, group: stuck, topic: jobs}
            exp_annotations:
              summary: "queue stuck has not finished a record of jobs after 40m 0s"

  - name: a late group is reported once, with or without series for its partitions
    interval: 1m
    input_series:
      - series: vltava_group_topic_lag_seconds{group="large", topic="t"}
        values: 600x6
      - series: vltava_group_topic_lag_seconds{group="small", topic="t"}
        values: 600x6
      - series: vltava_group_lag_seconds{group="small", topic="t", partition="0"}
        values: 600x6
      - series: vltava_group_lag_seconds{group="on-an-older-broker", topic="t", partition="0"}
        values: 600x6
      - series: vltava_group_topic_lag_seconds{group="fine", topic="t"}
        values: 60x6
      - series: vltava_share_topic_oldest_record_seconds{group="large-queue", topic="t"}
        values: 2400x6
    alert_rule_test:
      - alertname: GroupLate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, group: large, topic: t}
            exp_annotations:
              summary: "large is 10m 0s behind in t"
          - exp_labels: {severity: warning, group: small, topic: t}
            exp_annotations:
              summary: "small is 10m 0s behind in t"
          - exp_labels: {severity: warning, group: on-an-older-broker, topic: t}
            exp_annotations:
              summary: "on-an-older-broker is 10m 0s behind in t"
      - alertname: QueueLate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, group: large-queue, topic: t}
            exp_annotations:
              summary: "queue large-queue has not finished a record of t after 40m 0s"

  - name: a lasting outage of the object store is reported
    interval: 1m
    input_series:
      - series: vltava_remote_store_available{instance="a"}
        values: 1 0 0 0
      - series: vltava_remote_store_available{instance="b"}
        values: 1 0 1 0
    alert_rule_test:
      - alertname: ObjectStoreUnavailable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a cannot use the object store: old records are unreadable, and its disks fill"

  - name: uploads that keep failing are reported
    interval: 1m
    input_series:
      - series: vltava_remote_failing_upload_partitions{topic="a"}
        values: 1x6
      - series: vltava_remote_failing_upload_partitions{topic="b"}
        values: 1 1 0 1x3
    alert_rule_test:
      - alertname: UploadsFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, topic: a}
            exp_annotations:
              summary: "uploads of a fail, so its records stay on disk; see vltava doctor"

  - name: an overdue backup is reported once for the cluster
    interval: 1m
    input_series:
      - series: vltava_backup_overdue{instance="a"}
        values: 1x16
      - series: vltava_backup_overdue{instance="b"}
        values: 1x16
    alert_rule_test:
      - alertname: BackupOverdue
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "the cluster has no recent backup point; see vltava doctor"

  - name: a growing upload lag is reported, and one that is steady or rose once is not
    interval: 1m
    input_series:
      - series: vltava_remote_upload_lag_bytes{topic="a"}
        values: 0+1e8x90
      - series: vltava_remote_upload_lag_bytes{topic="b"}
        values: 5e10x90
      - series: vltava_remote_upload_lag_bytes{topic="c"}
        values: 0x20 5e9x70
    alert_rule_test:
      - alertname: UploadsFallingBehind
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: warning, topic: a}
            exp_annotations:
              summary: "a is written faster than it is uploaded"

  - name: a damaged object is reported at once
    interval: 1m
    input_series:
      - series: vltava_remote_unreadable_partitions{topic="a"}
        values: 0 1
      - series: vltava_remote_unreadable_partitions{topic="b"}
        values: 0 0
    alert_rule_test:
      - alertname: RemoteRecordsUnreadable
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, topic: a}
            exp_annotations:
              summary: "an object of a is corrupt or missing; see vltava doctor"

  - name: deletions that keep failing are reported
    interval: 1m
    input_series:
      - series: vltava_remote_deletions_failing{instance="a"}
        values: 1x31
      - series: vltava_remote_deletions_failing{instance="b"}
        values: 0x20 1x10
    alert_rule_test:
      - alertname: RemoteDeletionsFailing
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a cannot delete obsolete objects, so deleted records stay in the object store"

  - name: a stale catalog is reported, unless an outage explains it
    interval: 1m
    input_series:
      - series: vltava_remote_catalog_failing{instance="a"}
        values: 1x16
      - series: vltava_remote_catalog_failing{instance="b"}
        values: 1x16
      - series: vltava_remote_store_available{instance="a"}
        values: 1x16
      - series: vltava_remote_store_available{instance="b"}
        values: 0x16
    alert_rule_test:
      - alertname: RestoreCatalogStale
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a cannot save configs or positions for a restore; see vltava doctor"

  - name: a claim that cannot be renewed is reported
    interval: 1m
    input_series:
      - series: vltava_remote_claim_failing{instance="a"}
        values: 1x16
      - series: vltava_remote_store_available{instance="a"}
        values: 1x16
    alert_rule_test:
      - alertname: RemoteClaimFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a cannot renew the claim to the object store; see vltava doctor"

  - name: a second writer is reported at once
    interval: 1m
    input_series:
      - series: vltava_remote_second_writer{instance="a"}
        values: "1"
    alert_rule_test:
      - alertname: RemoteSecondWriter
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Uploads have stopped, because a cluster from the same disks uses the object store; see vltava doctor"

  - name: history in another cluster's directory is reported until it is copied
    interval: 1m
    input_series:
      - series: vltava_remote_former_directories{instance="a"}
        values: 1 0
    alert_rule_test:
      - alertname: RemoteHistoryShared
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Tiered history is in a directory that the cluster has forked from; see vltava doctor"
      - alertname: RemoteHistoryShared
        eval_time: 1m

  - name: an expiring certificate becomes critical three days before
    interval: 1m
    input_series:
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="a", listener="SSL", store="keystore", subject="CN=a"}
        values: 259200x1
    alert_rule_test:
      - alertname: CertificateExpiring
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, listener: SSL, store: keystore, subject: CN=a}
            exp_annotations:
              summary: "the certificate CN=a of listener SSL on a expires in 3d 0h 0m 0s"
      - alertname: CertificateExpiring
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, listener: SSL, store: keystore, subject: CN=a}
            exp_annotations:
              summary: "the certificate CN=a of listener SSL on a expires in 2d 23h 59m 0s"
          - exp_labels: {severity: critical, instance: a, listener: SSL, store: keystore, subject: CN=a}
            exp_annotations:
              summary: "the certificate CN=a of listener SSL on a expires in 2d 23h 59m 0s"

  - name: a short-lived certificate is reported only once its renewal is overdue
    interval: 1m
    input_series:
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="hour", listener="SSL", store="keystore", subject="CN=a"}
        values: 1200x1
      - series: vltava_tls_certificate_lifetime_seconds{instance="hour", listener="SSL", store="keystore", subject="CN=a"}
        values: 3600x1
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="day", listener="SSL", store="keystore", subject="CN=a"}
        values: 28800x1
      - series: vltava_tls_certificate_lifetime_seconds{instance="day", listener="SSL", store="keystore", subject="CN=a"}
        values: 86400x1
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="six-days", listener="SSL", store="keystore", subject="CN=a"}
        values: 172800x1
      - series: vltava_tls_certificate_lifetime_seconds{instance="six-days", listener="SSL", store="keystore", subject="CN=a"}
        values: 518400x1
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="45-days", listener="SSL", store="keystore", subject="CN=a"}
        values: 1123200x1
      - series: vltava_tls_certificate_lifetime_seconds{instance="45-days", listener="SSL", store="keystore", subject="CN=a"}
        values: 3888000x1
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="late-hour", listener="SSL", store="keystore", subject="CN=a"}
        values: 480x1
      - series: vltava_tls_certificate_lifetime_seconds{instance="late-hour", listener="SSL", store="keystore", subject="CN=a"}
        values: 3600x1
      - series: vltava_tls_certificate_expiry_timestamp_seconds{instance="late-45-days", listener="SSL", store="keystore", subject="CN=a"}
        values: 518400x1
      - series: vltava_tls_certificate_lifetime_seconds{instance="late-45-days", listener="SSL", store="keystore", subject="CN=a"}
        values: 3888000x1
    alert_rule_test:
      - alertname: CertificateExpiring
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: warning, instance: late-hour, listener: SSL, store: keystore, subject: CN=a}
            exp_annotations:
              summary: "the certificate CN=a of listener SSL on late-hour expires in 8m 0s"
          - exp_labels: {severity: critical, instance: late-hour, listener: SSL, store: keystore, subject: CN=a}
            exp_annotations:
              summary: "the certificate CN=a of listener SSL on late-hour expires in 8m 0s"
          - exp_labels: {severity: warning, instance: late-45-days, listener: SSL, store: keystore, subject: CN=a}
            exp_annotations:
              summary: "the certificate CN=a of listener SSL on late-45-days expires in 6d 0h 0m 0s"

  - name: a wrong clock is reported
    interval: 1m
    input_series:
      - series: vltava_clock_skew_seconds{instance="a"}
        values: -600x5
      - series: vltava_clock_skew_seconds{instance="b"}
        values: 1x5
    alert_rule_test:
      - alertname: ClockSkewed
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "the clock of a differs from the other nodes'; synchronize the clocks"

  - name: an overdue job is named
    interval: 1m
    input_series:
      - series: vltava_job_overdue{instance="a", name="scrub"}
        values: 1x5
      - series: vltava_job_overdue{instance="a", name="retention"}
        values: 0x5
    alert_rule_test:
      - alertname: JobOverdue
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, name: scrub}
            exp_annotations:
              summary: "the job scrub of a is overdue; see vltava doctor"

  - name: the limit of remote segments is reported before it is reached
    interval: 1m
    input_series:
      - series: vltava_remote_cluster_segments{instance="a"}
        values: 6000000 6000001
      - series: vltava_remote_cluster_segments_limit{instance="a"}
        values: 8000000 8000000
    alert_rule_test:
      - alertname: RemoteSegmentsNearLimit
        eval_time: 0m
      - alertname: RemoteSegmentsNearLimit
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "uploads will fail at the limit of remote segments; raise the upload interval or shorten retention"

  - name: set-aside data alerts only if it stays the last copy
    interval: 1m
    input_series:
      - series: vltava_set_aside_last_copies{instance="a", log_dir="/data", reason="diverged"}
        values: 1 1 1 1 1 1
      - series: vltava_set_aside_last_copies{instance="a", log_dir="/data", reason="corrupt-log"}
        values: 0 0 0 0 1 1
    alert_rule_test:
      - alertname: SetAsideLastCopy
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, log_dir: /data, reason: diverged}
            exp_annotations:
              summary: "a has set aside what may be the last copy (diverged); run vltava set-aside list /data"

  - name: a lasting obstacle alerts across a change of controller
    interval: 5m
    input_series:
      - series: vltava_balancer_obstacles{instance="a", reason="repair", lasting="true"}
        values: 1 1 stale
      - series: vltava_balancer_obstacles{instance="b", reason="repair", lasting="true"}
        values: _ _ 1 1 0
      - series: vltava_balancer_obstacles{instance="b", reason="drain", lasting="false"}
        values: 1x4
      - series: vltava_balancer_obstacles{instance="b", reason="bytes", lasting="true"}
        values: 1x4
    alert_rule_test:
      - alertname: BalancerBlocked
        eval_time: 10m
      - alertname: BalancerBlocked
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, reason: repair, lasting: "true"}
            exp_annotations:
              summary: "the balancer lacks brokers or disk space (repair); see vltava balancer status"
      - alertname: BalancerBlocked
        eval_time: 20m

  - name: a forgotten pause of the balancer alerts
    interval: 5m
    input_series:
      - series: vltava_balancer_paused{instance="a"}
        values: 1x72
    alert_rule_test:
      - alertname: BalancerPaused
        eval_time: 1h
      - alertname: BalancerPaused
        eval_time: 6h
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "the balancer is paused, so it replaces no lost replica; run vltava balancer resume"

  - name: a scrape without the token alerts
    interval: 1m
    input_series:
      - series: vltava_metrics_withheld{instance="a"}
        values: 1x15 0x5
    alert_rule_test:
      - alertname: MetricsWithheld
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a withholds the series of topics and groups; give Prometheus the metrics token"
      - alertname: MetricsWithheld
        eval_time: 18m
