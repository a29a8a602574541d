{{- with .Values.backup }}
{{- if .enabled }}
{{- $name := include "fullname" $ }}
{{- $servers := list }}
{{- range until (int $.Values.replicaCount) }}
{{- $servers = append $servers (printf "%s-%d.%s:%d" $name . (include "domain" $) (int $.Values.containerPorts.client)) }}
{{- end }}
{{- $metadata := set (include "metadata" (list $ "") | fromYaml) "name" (include "backupName" $) }}
{{- /* After `helm upgrade --reuse-values` from an older chart, `upload` is missing. */}}
{{- $upload := .upload | default dict }}
{{- $mounts := "[{name: backup, mountPath: /backup}, {name: job, mountPath: /job}, {name: tmp, mountPath: /tmp}]" }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metadata" (list $ "-backup") | nindent 2 }}
  {{- include "annotations" (list $ dict) | nindent 2 }}
data:
  backup-job.sh: {{ $.Files.Get "backup-job.sh" | toJson }}
---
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
      {{- if semverCompare ">=1.26.0-0" $.Capabilities.KubeVersion.Version }}
      # 20 means a changed history. Only the operator can clear that, so a retry would only repeat the backup.
      podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [20]}}]}
      {{- end }}
      # A pod that never starts would hold back all later backups.
      activeDeadlineSeconds: {{ .activeDeadlineSeconds | int }}
      template:
        {{- include "jobPod" $ | nindent 8 }}
          initContainers:
            - name: backup
              command: [sh, /job/backup-job.sh, back-up]
              resources: {{- toYaml .resources | nindent 16 }}
              {{- include "jobContainer" $ | nindent 14 }}
                - {name: backup, mountPath: /backup}
                - {name: job, mountPath: /job}
              env: {{- include "jobVariables" $ | nindent 16 }}
                # With ENSEMBLE_TLS_PORT, ensemble.sh takes that port instead.
                - {name: FERROKEEPER_SERVER, value: {{ join "," $servers | quote }}}
                - {name: BACKUP_DIR, value: /backup}
                - {name: BACKUP_KEEP, value: {{ .keep | quote }}}
                - {name: BACKUP_PROGRAM, value: ensemble.sh admin}
          # These run side by side, so a changed history does not hold back the upload, and a failed upload does not
          # hide a changed history. The alerts tell the two apart by the container's name.
          containers:
            - name: history
              image: {{ include "image" $ }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              command: [sh, /job/backup-job.sh, history]
              env: [{name: BACKUP_DIR, value: /backup}]
              resources: {{- toYaml .resources | nindent 16 }}
              {{- include "securityContext" $.Values.containerSecurityContext | nindent 14 }}
              volumeMounts: {{ $mounts }}
            {{- if $upload.remote }}
            - name: upload
              image: {{ required "backup.upload.image is not set. Upgrade with --reset-then-reuse-values" $upload.image | quote }}
              command: [sh, /job/backup-job.sh, upload]
              env:
                - {name: BACKUP_DIR, value: /backup}
                - {name: BACKUP_REMOTE, value: {{ $upload.remote | quote }}}
                # The root file system is read-only.
                - {name: HOME, value: /tmp}
              {{- with $upload.existingSecret }}
              envFrom: [{secretRef: {name: {{ . | quote }}}}]
              {{- end }}
              resources: {{- toYaml .resources | nindent 16 }}
              {{- include "securityContext" $.Values.containerSecurityContext | nindent 14 }}
              volumeMounts: {{ $mounts }}
            {{- end }}
          volumes: {{- include "jobVolumes" $ | nindent 12 }}
            - {name: job, configMap: {name: {{ $name }}-backup}}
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
