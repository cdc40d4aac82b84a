# Alerts for the nodes of the scrape job `kula`. docs/reference/events.md says what each event means, docs/reference/metrics.md each metric.
# Each `runbook` is a path in the repository. A notification template can prefix it with the address of your copy.
# Nodes count as one cluster if they agree in the labels job, cluster, namespace and kula_cluster, any of which may be absent.
groups:
  - name: kula
    rules:
      - alert: KulaNodeDown
        expr: up{job="kula"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer; the last line of its log says why it ended"
          runbook: docs/operate/node-down.md#a-node-is-down
      - alert: KulaNodeNotReady
        expr: kula_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no requests; kula status says what it waits for"
          runbook: docs/operate/node-down.md#a-node-is-not-ready
      - alert: KulaRequestsFail
        expr: |
          sum by (job, cluster, namespace, kula_cluster, instance) (rate(kula_requests_total{outcome=~"unavailable|timeout|overloaded|damaged"}[5m]))
            > 0.01 * sum by (job, cluster, namespace, kula_cluster, instance) (rate(kula_requests_total[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the requests at {{ $labels.instance }} fail"
          runbook: docs/operate/failed-requests.md#requests-fail
      - alert: KulaRangesIncomplete
        expr: kula_repair_incomplete_ranges > 0
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: "Ranges at {{ $labels.instance }} count for no read and do not heal; kula status names the cause"
          runbook: docs/operate/damaged-data.md
      - alert: KulaDiskFillsUp
        expr: kula_disk_free_bytes < 0.15 * kula_disk_size_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Less than 15 % of the disk of {{ $labels.instance }} is free"
          runbook: docs/operate/disk-space.md#a-disk-is-filling-up
      - alert: KulaFilesRunOut
        expr: kula_process_open_files > 0.9 * kula_process_files_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has 90 % of the files open that it may"
          runbook: docs/operate/failed-requests.md#files-or-connections-run-out
      - alert: KulaHintsWait
        expr: kula_hints_waiting > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has kept writes for another node for half an hour; see kula hints"
          runbook: docs/operate/node-down.md#hints-are-piling-up
      - alert: KulaCertificateExpires
        expr: kula_tls_certificate_expires_soon == 1
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends within 30 days; run kula cert rotate"
          runbook: docs/operate/certificates.md#a-certificate-expires
      - alert: KulaNotEncrypted
        expr: max by (job, cluster, namespace, kula_cluster) (kula_unencrypted_members) > 0
        labels: {severity: warning}
        annotations:
          summary: "Members that store the data of an encrypted cluster in the clear: {{ $value }}; kula status names them"
          runbook: docs/operate/encryption.md#encrypt-a-running-cluster
      - alert: KulaSealOld
        expr: max by (job, cluster, namespace, kula_cluster) (kula_repair_seal_age_seconds) > 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            Some range has had no seal for {{ $value | humanizeDuration }}, so tombstones pile up
            {{- range printf "topk(3, max by (member) (kula_repair_seal_holder_percent{job=%q,cluster=%q,namespace=%q,kula_cluster=%q}))"
            $labels.job $labels.cluster $labels.namespace $labels.kula_cluster | query -}}
            ; {{ .Labels.member }} holds {{ .Value }} %{{ end }}; see kula status
          runbook: docs/operate/disk-space.md#tombstones-are-not-dropped
      - alert: KulaChangeLogShort
        expr: kula_change_log_seconds < 3600 and (increase(kula_change_log_trimmed_total[1h]) > 0 or kula_change_log_breaks_total > 0)
        labels: {severity: warning}
        annotations:
          summary: "The change log of {{ $labels.instance }} covers less than an hour"
          runbook: docs/operate/falling-behind.md#the-change-log-is-short
      # Backups are on if the targets have the label kula_backups="on", or if the archive is on. The chart needs no such label.
      # The median ignores a new node, and also a single node that has done its part of a backup that failed.
      - alert: KulaBackupNever
        expr: |
          quantile by (job, cluster, namespace, kula_cluster) (0.5, kula_backup_newest_timestamp_seconds) == 0
            and on (job, cluster, namespace, kula_cluster) (kula_backup_newest_timestamp_seconds{kula_backups="on"} or kula_backup_archive_on == 1)
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: Backups have been on for more than a day, and most nodes have never been in one
          runbook: docs/operate/falling-behind.md#the-newest-backup-is-old
      - alert: KulaBackupOld
        expr: time() - (kula_backup_newest_timestamp_seconds > 0) > 2 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been in no backup for two days"
          runbook: docs/operate/falling-behind.md#the-newest-backup-is-old
      - alert: KulaKeyspaceNotRestorable
        expr: |
          max by (job, cluster, namespace, kula_cluster) (kula_backup_restorable_timestamp_seconds and kula_backup_all_restorable_timestamp_seconds)
            - max by (job, cluster, namespace, kula_cluster) (kula_backup_all_restorable_timestamp_seconds) > 300
            and max by (job, cluster, namespace, kula_cluster) (kula_backup_archive_on) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last ten minutes of some keyspace cannot be restored; the output of kula backup follow names it
          runbook: docs/operate/falling-behind.md#the-newest-restorable-time-is-old
      # A follower tells only the node that serves it.
      - alert: KulaRestorableTimeOld
        expr: |
          time() - max by (job, cluster, namespace, kula_cluster) (kula_backup_restorable_timestamp_seconds) > 300
            and max by (job, cluster, namespace, kula_cluster) (kula_backup_archive_on) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The writes of the last ten minutes cannot be restored; the output of kula backup follow says why
          runbook: docs/operate/falling-behind.md#the-newest-restorable-time-is-old

      # The second part finds the events of a start, which happen before the first scrape. A target that gains labels has not started.
      - record: kula:log_events:recent
        expr: |
          increase(kula_log_events_total[15m]) > 0
            or (kula_log_events_total > 0
              unless ignoring (kula_backups) kula_log_events_total offset 15m
              unless ignoring (kula_backups, kula_cluster) kula_log_events_total{kula_cluster=""} offset 15m)
      - alert: KulaCriticalEvent
        expr: kula:log_events:recent{event=~"cut_off|refused_by_cluster|hints_not_kept|lease_ran_out|log_full|audit_failed|flush_waits|escalated|loss_accepted|seal_voided|roles_nearly_full|roles_not_stored|settings_not_stored|table_damaged|table_cut"}
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has logged {{ $labels.event }}"
          runbook: docs/reference/events.md#events-worth-an-alert
      - alert: KulaWarningEvent
        expr: kula:log_events:recent{event=~"peer_down|peer_refused|accept_failed|not_encrypted|audit_stdout_lost|backup_failed|change_log_broken|change_log_unread|connections_full|mailbox|actor_failed|state_mended|damaged|scrubbed|incomplete|filters_full|many_sstables|index_unusable|late_write|votes_lost|votes_wait|anti_entropy_unfinished|table_mended|table_left_alone|certificates_refused|certificate_expires"}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has logged {{ $labels.event }}"
          runbook: docs/reference/events.md#events-worth-an-alert
      - alert: KulaNoticeEvent
        expr: kula:log_events:recent{event=~"hints_kept|anti_entropy_repaired|audit_file_deleted"}
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has logged {{ $labels.event }}"
          runbook: docs/reference/events.md#events-worth-an-alert
