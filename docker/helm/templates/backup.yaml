{{- with .Values.backup }}
{{- if .enabled }}
{{- $name := include "fullname" $ }}
{{- $servers := list }}
{{- range until (int $.Values.replicaCount) }}
{{- $servers = append $servers (printf "%s-%d.%s:%d" $name . (include "domain" $) (int $.Values.containerPorts.client)) }}
{{- end }}
{{- /* The name of a CronJob has at most 52 characters. */}}
{{- $metadata := set (include "metadata" (list $ "") | fromYaml) "name" (print ($name | trunc 45 | trimSuffix "-") "-backup") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- toYaml $metadata | nindent 2 }}
  {{- include "annotations" (list $ dict) | nindent 2 }}
spec:
  schedule: {{ .schedule | quote }}
  suspend: {{ .suspend }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # The retries span the two minutes in which a job may have a renewed certificate before the servers.
      backoffLimit: 4
      # A pod that never starts would hold back all later backups.
      activeDeadlineSeconds: {{ .activeDeadlineSeconds | int }}
      template:
        {{- include "jobPod" $ | nindent 8 }}
          containers:
            - name: backup
              # Not the top of the volume, which may have a lost+found.
              command: [ensemble.sh, admin, backup, /backup/data, --rotate{{ with .keep }}, --keep, {{ quote . }}{{ end }}]
              resources: {{- toYaml .resources | nindent 16 }}
              {{- include "jobContainer" $ | nindent 14 }}
                - {name: backup, mountPath: /backup}
              env: {{- include "jobVariables" $ | nindent 16 }}
                # With ENSEMBLE_TLS_PORT, ensemble.sh takes that port instead.
                - {name: FERROKEEPER_SERVER, value: {{ join "," $servers | quote }}}
          volumes: {{- include "jobVolumes" $ | nindent 12 }}
            - {name: backup, persistentVolumeClaim: {claimName: {{ .persistence.existingClaim | default (print $name "-backup") }}}}
{{- if not .persistence.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "metadata" (list $ "-backup") | nindent 2 }}
  {{- /* Backups outlive the release. */}}
  {{- include "annotations" (list $ (dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false")) | nindent 2 }}
spec: {{- include "claim" (list $ .persistence) | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
