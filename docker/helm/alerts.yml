# Prometheus alert rules for Ferrokeeper. Add this file to `rule_files`; the Helm chart makes a PrometheusRule of it.
#
# The rules take the servers of one `job` (and `namespace`) for one ensemble. To limit them to some servers, replace the
# matcher job!="" everywhere, as the chart does. The annotation `handbook` is a command that prints what to do.
groups:
  - name: ferrokeeper
    rules:
      # Each server detects lost quorums, full disks and memory, damaged data and expiring certificates by itself.
      - alert: FerrokeeperCriticalAlarm
        expr: ferrokeeper_alarm{job!="", severity="critical"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}"
          handbook: ferrokeeper help alarms {{ $labels.name }}

      - alert: FerrokeeperWarningAlarm
        expr: ferrokeeper_alarm{job!="", severity="warning"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the alarm {{ $labels.name }}"
          handbook: ferrokeeper help alarms {{ $labels.name }}

      # A target that is down does not say what it is. Its past does, and later the alert itself.
      - alert: FerrokeeperDown
        expr: |
          up{job!=""} == 0
          and on (job, instance)
          (last_over_time(ferrokeeper_build_info{job!=""}[1h]) or ALERTS{job!="", alertname="FerrokeeperDown"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus"
          handbook: ferrokeeper help alarms ferrokeeperdown

      # Only a server that serves has znode_count, whether Ferrokeeper or Java.
      - alert: FerrokeeperUnavailable
        expr: |
          group by (job, namespace)
          (last_over_time(ferrokeeper_build_info{job!=""}[1h]) or ALERTS{job!="", alertname="FerrokeeperDown"})
          unless on (job, namespace) znode_count{job!=""}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No server of {{ $labels.job }} serves clients"
          handbook: ferrokeeper help alarms ferrokeeperunavailable

      # Java has the metrics of the next three rules too, and may have rules of its own.
      - alert: FerrokeeperFrequentElections
        expr: |
          increase(looking_count{job!=""}[15m]) > 5
          and on (job, instance) ferrokeeper_build_info{job!=""}
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been in more than 5 elections within 15 minutes"
          handbook: ferrokeeper help alarms ferrokeeperfrequentelections

      - alert: FerrokeeperConnectionsRejected
        expr: |
          increase(connection_rejected{job!=""}[5m]) > 0
          and on (job, instance) ferrokeeper_build_info{job!=""}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps rejecting connections"
          handbook: ferrokeeper help alarms ferrokeeperconnectionsrejected

      - alert: FerrokeeperFileDescriptorsLow
        expr: |
          open_file_descriptor_count{job!=""} / max_file_descriptor_count{job!=""} > 0.8
          and on (job, instance) ferrokeeper_build_info{job!=""}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          handbook: ferrokeeper help alarms ferrokeeperfiledescriptorslow

      - alert: FerrokeeperSlowWrites
        expr: histogram_quantile(0.99, rate(ferrokeeper_write_seconds_bucket{job!=""}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the writes at {{ $labels.instance }} take more than {{ $value | humanizeDuration }}"
          handbook: ferrokeeper help alarms ferrokeeperslowwrites

      # The znodes of the ensemble without the ephemerals, which come and go with their clients.
      - record: ferrokeeper:persistent_znodes:max
        expr: max by (job, namespace, service) (znode_count{job!=""} - ephemerals_count{job!=""})

      # The median of the last day is the tree's usual size, so a queue that fills and drains again does not count.
      - alert: FerrokeeperZnodesVanished
        expr: |
          ferrokeeper:persistent_znodes:max{job!=""}
          < (quantile_over_time(0.5, ferrokeeper:persistent_znodes:max{job!=""}[1d]) >= 100) / 2
          and on (job, namespace) ferrokeeper_build_info{job!=""}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "More than half of the znodes of {{ $labels.job }} have vanished, and {{ $value }} are left"
          handbook: ferrokeeper help alarms ferrokeeperznodesvanished

  # The backup job writes these metrics for node_exporter's textfile collector. The chart replaces this group with
  # that of backup-alerts.yml.
  - name: ferrokeeper-backup
    rules:
      # The range keeps the alert firing when the job's machine is gone, and its metrics with it.
      - alert: FerrokeeperBackupTooOld
        expr: time() - last_over_time(ferrokeeper_backup_last_success_timestamp_seconds[7d]) > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup job on {{ $labels.instance }} has not succeeded within the last 26 hours"
          handbook: ferrokeeper help alarms ferrokeeperbackuptooold

      - alert: FerrokeeperBackupHistoryChanged
        expr: last_over_time(ferrokeeper_backup_history_changed[7d]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The backup on {{ $labels.instance }} has begun another history, so the ensemble may have lost data"
          handbook: ferrokeeper help alarms ferrokeeperbackuphistorychanged
