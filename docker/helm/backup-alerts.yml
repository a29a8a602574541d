# The alerts for the chart's backup job, from the metrics of kube-state-metrics. The chart fills in the two names in
# capitals. Outside Kubernetes, alerts.yml has the same alerts.
groups:
  - name: ferrokeeper-backup
    rules:
      # A CronJob that has never succeeded counts from its creation.
      - record: ferrokeeper:backup_last_success:timestamp_seconds
        expr: |
          max by (namespace, cronjob) (kube_cronjob_status_last_successful_time{namespace="NAMESPACE", cronjob="CRONJOB"})
          or max by (namespace, cronjob) (kube_cronjob_created{namespace="NAMESPACE", cronjob="CRONJOB"})

      - alert: FerrokeeperBackupTooOld
        expr: time() - ferrokeeper:backup_last_success:timestamp_seconds{namespace="NAMESPACE", cronjob="CRONJOB"} > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The CronJob {{ $labels.cronjob }} has not succeeded within the last 26 hours"
          handbook: ferrokeeper help alarms ferrokeeperbackuptooold

      # The container `history` has failed in a pod that was created after the last success. Kubernetes keeps only the
      # newest failed job, which may have failed for another reason, so the rule also looks at pods that are gone.
      - alert: FerrokeeperBackupHistoryChanged
        expr: |
          ferrokeeper:backup_last_success:timestamp_seconds{namespace="NAMESPACE", cronjob="CRONJOB"}
          < on (namespace) group_left () max by (namespace) (
            last_over_time(kube_pod_created{namespace="NAMESPACE", pod=~"CRONJOB-.+"}[7d])
            and on (pod) max_over_time(kube_pod_container_status_terminated_reason{
              namespace="NAMESPACE", pod=~"CRONJOB-.+", container="history", reason="Error"}[7d]) > 0
          )
        labels: {severity: critical}
        annotations:
          summary: "The CronJob {{ $labels.cronjob }} has begun another history, so the ensemble may have lost data"
          handbook: ferrokeeper help alarms ferrokeeperbackuphistorychanged
