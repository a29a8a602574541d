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
