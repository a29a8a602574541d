{{- with .Values.metrics.serviceMonitor }}
{{- if and $.Values.metrics.enabled .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "metadata" (list $ "" .namespace) | nindent 2 }}
    {{- with .additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- with .jobLabel }}
  jobLabel: {{ . }}
  {{- end }}
  namespaceSelector: {matchNames: [{{ $.Release.Namespace }}]}
  selector:
    matchLabels:
      {{- include "selector" $ | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: tcp-metrics
      path: /metrics
      honorLabels: {{ .honorLabels }}
      {{- range $key := list "interval" "scrapeTimeout" "relabelings" "metricRelabelings" }}
      {{- with index $.Values.metrics.serviceMonitor $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if and $.Values.metrics.enabled .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "metadata" (list $ "" .namespace) | nindent 2 }}
    {{- with .additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $groups := list }}
  {{- if .defaultRules }}
  {{- /* Each release alerts on its own servers, by the labels that its ServiceMonitor gives them. */}}
  {{- $own := printf `namespace="%s", service="%s-metrics"` $.Release.Namespace (include "fullname" $) }}
  {{- /* The rules for backups need node_exporter's textfile collector. In the chart, the CronJob's status takes its place. */}}
  {{- range ($.Files.Get "alerts.yml" | replace `job!=""` $own | fromYaml).groups }}
  {{- if ne .name "ferrokeeper-backup" }}{{ $groups = append $groups . }}{{ end }}
  {{- end }}
  {{- if $.Values.backup.enabled }}
  {{- $rules := $.Files.Get "backup-alerts.yml" | replace "NAMESPACE" $.Release.Namespace | replace "CRONJOB" (include "backupName" $) }}
  {{- $groups = concat $groups (fromYaml $rules).groups }}
  {{- end }}
  {{- end }}
  {{- with .rules }}
  {{- $groups = append $groups (dict "name" (print (include "fullname" $) "-custom") "rules" .) }}
  {{- end }}
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if and $.Values.metrics.enabled .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metadata" (list $ "-dashboard") | nindent 2 }}
    {{- toYaml .labels | nindent 4 }}
data:
  ferrokeeper.json: {{ $.Files.Get "dashboard.json" | toJson }}
{{- end }}
{{- end }}
