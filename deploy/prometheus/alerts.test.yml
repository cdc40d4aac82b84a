# promtool test rules deploy/prometheus/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: an event raises an alert for a quarter of an hour, also one from before the first scrape
    interval: 1m
    input_series:
      - {series: 'kula_log_events_total{instance="a",event="cut_off"}', values: 0x20 1x40}
      - {series: 'kula_log_events_total{instance="b",event="table_cut"}', values: 1x60}
    alert_rule_test:
      - eval_time: 5m
        alertname: KulaCriticalEvent
        exp_alerts:
          - exp_labels: {severity: critical, instance: b, event: table_cut}
            exp_annotations:
              summary: b has logged table_cut
              runbook: docs/reference/events.md#events-worth-an-alert
      - eval_time: 25m
        alertname: KulaCriticalEvent
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, event: cut_off}
            exp_annotations:
              summary: a has logged cut_off
              runbook: docs/reference/events.md#events-worth-an-alert
      - {eval_time: 45m, alertname: KulaCriticalEvent, exp_alerts: []}
  - name: an old event raises nothing when its target gains labels
    interval: 1m
    input_series:
      - {series: 'kula_log_events_total{instance="a",event="cut_off"}', values: 1x30 stale}
      - {series: 'kula_log_events_total{instance="a",event="cut_off",kula_cluster="prod"}', values: _x31 1x29 stale}
      - {series: 'kula_log_events_total{instance="a",event="cut_off",kula_cluster="prod",kula_backups="on"}', values: _x61 1x20}
    alert_rule_test:
      - {eval_time: 35m, alertname: KulaCriticalEvent, exp_alerts: []}
      - {eval_time: 65m, alertname: KulaCriticalEvent, exp_alerts: []}
  - name: failed requests count as a share of all, and refusals of bad requests not at all
    interval: 1m
    input_series:
      - {series: 'kula_requests_total{instance="a",outcome="ok"}', values: 0+1000x20}
      - {series: 'kula_requests_total{instance="a",outcome="timeout"}', values: 0+20x20}
      - {series: 'kula_requests_total{instance="b",outcome="ok"}', values: 0+1000x20}
      - {series: 'kula_requests_total{instance="b",outcome="timeout"}', values: 0+5x20}
      - {series: 'kula_requests_total{instance="b",outcome="refused"}', values: 0+500x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: KulaRequestsFail
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: More than 1 % of the requests at a fail
              runbook: docs/operate/failed-requests.md#requests-fail
  - name: a backup is old after two days, and one that was never made is not old
    interval: 5m
    input_series:
      - {series: 'kula_backup_newest_timestamp_seconds{instance="a"}', values: 1x600}
      - {series: 'kula_backup_newest_timestamp_seconds{instance="b"}', values: 0x600}
    alert_rule_test:
      - {eval_time: 47h, alertname: KulaBackupOld, exp_alerts: []}
      - eval_time: 49h
        alertname: KulaBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has been in no backup for two days
              runbook: docs/operate/falling-behind.md#the-newest-backup-is-old
  - name: the restorable time is old if no node hears of a new one, and only while the archive is on
    interval: 1m
    input_series:
      - {series: 'kula_backup_archive_on{job="kula", instance="a"}', values: 1x40 0x10}
      - {series: 'kula_backup_restorable_timestamp_seconds{job="kula", instance="a"}', values: 0x50}
      - {series: 'kula_backup_restorable_timestamp_seconds{job="kula", instance="b"}', values: 0+60x20 1200x29}
    alert_rule_test:
      - {eval_time: 29m, alertname: KulaRestorableTimeOld, exp_alerts: []}
      - eval_time: 32m
        alertname: KulaRestorableTimeOld
        exp_alerts:
          - exp_labels: {severity: warning, job: kula}
            exp_annotations:
              summary: The writes of the last ten minutes cannot be restored; the output of kula backup follow says why
              runbook: docs/operate/falling-behind.md#the-newest-restorable-time-is-old
      - {eval_time: 45m, alertname: KulaRestorableTimeOld, exp_alerts: []}
  - name: a keyspace that is left out raises an alert although the others go on
    interval: 1m
    input_series:
      - {series: 'kula_backup_archive_on{job="kula", instance="a"}', values: 1x20}
      - {series: 'kula_backup_restorable_timestamp_seconds{job="kula", instance="a"}', values: 0+60x20}
      - {series: 'kula_backup_all_restorable_timestamp_seconds{job="kula", instance="a"}', values: 0x15 960+60x4}
    alert_rule_test:
      - eval_time: 12m
        alertname: KulaKeyspaceNotRestorable
        exp_alerts:
          - exp_labels: {severity: warning, job: kula}
            exp_annotations:
              summary: The last ten minutes of some keyspace cannot be restored; the output of kula backup follow names it
              runbook: docs/operate/falling-behind.md#the-newest-restorable-time-is-old
      - {eval_time: 18m, alertname: KulaKeyspaceNotRestorable, exp_alerts: []}
  - name: a change log is short if it was trimmed, and not if it is new
    interval: 5m
    input_series:
      - {series: 'kula_change_log_seconds{instance="a"}', values: 600x4}
      - {series: 'kula_change_log_trimmed_total{instance="a"}', values: 0+1x4}
      - {series: 'kula_change_log_seconds{instance="b"}', values: 0+300x4}
      - {series: 'kula_change_log_trimmed_total{instance="b"}', values: 0x4}
    alert_rule_test:
      - eval_time: 15m
        alertname: KulaChangeLogShort
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The change log of a covers less than an hour
              runbook: docs/operate/falling-behind.md#the-change-log-is-short
  - name: an old seal raises one alert for the cluster
    interval: 5m
    input_series:
      - {series: 'kula_repair_seal_age_seconds{job="kula",instance="a"}', values: 0+300x320}
      - {series: 'kula_repair_seal_age_seconds{job="kula",instance="b"}', values: 0+300x320}
      - {series: 'kula_repair_seal_holder_percent{job="kula",instance="a",member="n3"}', values: 50x320}
    alert_rule_test:
      - {eval_time: 23h, alertname: KulaSealOld, exp_alerts: []}
      - eval_time: 25h
        alertname: KulaSealOld
        exp_alerts:
          - exp_labels: {severity: warning, job: kula}
            exp_annotations:
              summary: Some range has had no seal for 1d 1h 0m 0s, so tombstones pile up; n3 holds 50 %; see kula status
              runbook: docs/operate/disk-space.md#tombstones-are-not-dropped
  - name: an old seal names only members of its own cluster
    interval: 1m
    input_series:
      - {series: 'kula_repair_seal_age_seconds{job="kula",kula_cluster="prod",instance="a"}', values: 90000x2}
      - {series: 'kula_repair_seal_holder_percent{job="kula",kula_cluster="prod",instance="a",member="n3"}', values: 50x2}
      - {series: 'kula_repair_seal_holder_percent{job="kula",kula_cluster="staging",instance="a",member="n7"}', values: 90x2}
    alert_rule_test:
      - eval_time: 1m
        alertname: KulaSealOld
        exp_alerts:
          - exp_labels: {severity: warning, job: kula, kula_cluster: prod}
            exp_annotations:
              summary: Some range has had no seal for 1d 1h 0m 0s, so tombstones pile up; n3 holds 50 %; see kula status
              runbook: docs/operate/disk-space.md#tombstones-are-not-dropped
  - name: one node that knows of a member without encryption is enough
    interval: 1m
    input_series:
      - {series: 'kula_unencrypted_members{job="kula",instance="a"}', values: 0 0 1}
      - {series: 'kula_unencrypted_members{job="kula",instance="b"}', values: 0x2}
    alert_rule_test:
      - {eval_time: 1m, alertname: KulaNotEncrypted, exp_alerts: []}
      - eval_time: 2m
        alertname: KulaNotEncrypted
        exp_alerts:
          - exp_labels: {severity: warning, job: kula}
            exp_annotations:
              summary: "Members that store the data of an encrypted cluster in the clear: 1; kula status names them"
              runbook: docs/operate/encryption.md#encrypt-a-running-cluster
