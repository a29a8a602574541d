{{- /* Members leave the ensemble before their pods go. Helm skips the job in an upgrade that removes no pod. A rollback
  takes the job of the release that it goes back to, which cannot know how many pods there are by then.
  Argo CD runs the job before every sync, even the first, so the job must start without any other object of the chart. */ -}}
{{- $before := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "fullname" .) }}
{{- $stays := and $before (le (int $before.spec.replicas) (int .Values.replicaCount)) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "metadata" (list . "-shrink") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if not $stays }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # The command gives up after 120 s, and says why. The deadline would delete the pod with its log.
  activeDeadlineSeconds: 240
  template:
    {{- include "jobPod" . | nindent 4 }}
      containers:
        - name: shrink
          command: [ensemble.sh, shrink, {{ .Values.replicaCount | quote }}]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
          {{- include "jobContainer" . | nindent 10 }}
          env: {{- include "jobVariables" . | replace "optional: false" "optional: true" | nindent 12 }}
      volumes: {{- include "jobVolumes" . | replace "optional: false" "optional: true" | nindent 8 }}
