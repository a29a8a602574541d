{{- define "name" -}}{{ .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" }}{{- end }}

{{- define "fullname" -}}
{{- $name := include "name" . -}}
{{- $whole := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{ .Values.fullnameOverride | default $whole | trunc 54 | trimSuffix "-" }}
{{- end }}

{{/* The name of a CronJob has at most 52 characters. */}}
{{- define "backupName" }}{{ include "fullname" . | trunc 45 | trimSuffix "-" }}-backup{{ end }}

{{- define "selector" -}}
app.kubernetes.io/name: {{ include "name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* Values may have templates in them: (list $ value). */}}
{{- define "render" }}{{ tpl (toYaml (index . 1)) (index . 0) }}{{ end }}

{{/* The value at a path as JSON, or nothing if it is not set: (list $ "service.ports.client"). */}}
{{- define "valueAt" -}}
{{- $value := (index . 0).Values }}
{{- range splitList "." (index . 1) }}{{ $value = get ($value | default dict) . }}{{ end }}
{{- if not (has (toJson $value) (list `""` "null")) }}{{ toJson $value }}{{ end }}
{{- end }}

{{- define "selects" }}{{ include "selector" . | fromYaml | toJson }}{{ end }}

{{/* The metadata of everything: (list $ "suffix of the name" "another namespace"). More labels may follow. */}}
{{- define "metadata" -}}
{{- $ := index . 0 -}}
name: {{ include "fullname" $ }}{{ index . 1 }}
namespace: {{ slice . 2 | join "" | default $.Release.Namespace }}
labels:
  {{- include "selector" $ | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  helm.sh/chart: {{ $.Chart.Name }}-{{ $.Chart.Version }}
  {{- with $.Values.commonLabels }}{{ include "render" (list $ .) | nindent 2 }}{{ end }}
{{- end }}

{{- define "annotations" -}}
{{- $all := merge (dict) (index . 1 | default dict) (index . 0).Values.commonAnnotations -}}
{{- $ := index . 0 }}
{{- with $all }}annotations: {{- include "render" (list $ .) | nindent 2 }}{{ end }}
{{- end }}

{{- define "image" -}}
{{- $registry := .Values.global.imageRegistry | default .Values.image.registry -}}
{{ with $registry }}{{ . }}/{{ end }}{{ .Values.image.repository }}
{{- with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{- define "domain" -}}
{{ include "fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "securityContext" -}}
{{- if .enabled }}securityContext: {{- omit . "enabled" | toYaml | nindent 2 }}{{ end }}
{{- end }}

{{/* An environment variable out of a secret: (list NAME SECRET KEY). */}}
{{- define "secretVariable" -}}
- name: {{ index . 0 }}
  valueFrom: {secretKeyRef: {name: {{ index . 1 }}, key: {{ index . 2 }}, optional: false}}
{{- end }}

{{/* What servers and jobs have in common. */}}
{{- define "variables" -}}
{{- $name := include "fullname" . -}}
{{- $auth := .Values.auth -}}
- {name: ENSEMBLE_NAME, value: {{ $name }}}
- {name: ENSEMBLE_DOMAIN, value: {{ include "domain" . }}}
- {name: ENSEMBLE_FIRST_ID, value: {{ .Values.minServerId | quote }}}
- {name: ENSEMBLE_SIZE, value: /ensemble/size}
{{- if or $auth.super.password $auth.super.existingSecret }}
{{ include "secretVariable" (list "ENSEMBLE_PASSWORD" ($auth.super.existingSecret | default (print $name "-super")) "super-password") }}
{{- else }}
{{ include "secretVariable" (list "ENSEMBLE_SEED" (print $name "-seed") "token") }}
{{- end }}
- {name: ZOO_PORT_NUMBER, value: {{ .Values.containerPorts.client | quote }}}
- {name: ALLOW_ANONYMOUS_LOGIN, value: {{ ternary "no" "yes" $auth.client.enabled | quote }}}
{{- if $auth.client.enabled }}
{{- $secret := $auth.client.existingSecret | default (print $name "-client-auth") }}
- {name: ZOO_ENABLE_AUTH, value: "yes"}
- {name: ZOO_CLIENT_USER, value: {{ $auth.client.clientUser | quote }}}
- {name: ZOO_SERVER_USERS, value: {{ $auth.client.serverUsers | quote }}}
{{ include "secretVariable" (list "ZOO_CLIENT_PASSWORD" $secret "client-password") }}
{{ include "secretVariable" (list "ZOO_SERVER_PASSWORDS" $secret "server-password") }}
{{- end }}
{{- end }}

{{/* The variables of one kind of port with TLS: (list $ "client"), or "quorum". */}}
{{- define "tlsVariables" -}}
{{- $name := include "fullname" (index . 0) }}
{{- $side := index . 1 }}
{{- $zoo := print "ZOO_TLS_" (upper $side) }}
{{- with index (index . 0).Values.tls $side -}}
- {name: {{ $zoo }}_ENABLE, value: "yes"}
- {name: {{ eq $side "client" | ternary $zoo (print $zoo "_CLIENT") }}_AUTH, value: {{ .auth }}}
- {name: {{ $zoo }}_KEYSTORE_FILE, value: /certs/{{ $side }}/{{ .existingSecretKeystoreKey | default "zookeeper.keystore.jks" }}}
- {name: {{ $zoo }}_TRUSTSTORE_FILE, value: /certs/{{ $side }}/{{ .existingSecretTruststoreKey | default "zookeeper.truststore.jks" }}}
{{- if or .passwordsSecretName .keystorePassword }}
{{- $secret := .passwordsSecretName | default (print $name "-" $side "-tls-pass") }}
{{ include "secretVariable" (list (print $zoo "_KEYSTORE_PASSWORD") $secret (.passwordsSecretKeystoreKey | default "keystore-password")) }}
{{ include "secretVariable" (list (print $zoo "_TRUSTSTORE_PASSWORD") $secret (.passwordsSecretTruststoreKey | default "truststore-password")) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "pullSecrets" -}}
{{- with concat (.Values.global.imagePullSecrets | default list) .Values.image.pullSecrets -}}
imagePullSecrets: {{- range . }}
  - {{ kindIs "map" . | ternary . (dict "name" .) | toJson }}
{{- end }}
{{- end }}
{{- end }}

{{/* The spec of a claim: (list $ (dict "size" ... "accessModes" ... "storageClass" ... "selector" ...)). */}}
{{- define "claim" -}}
{{- $global := (index . 0).Values.global }}
{{- with index . 1 -}}
accessModes: {{ toJson .accessModes }}
resources: {requests: {storage: {{ .size }}}}
{{- with $global.storageClass | default .storageClass | default $global.defaultStorageClass }}
storageClassName: {{ ternary "" . (eq . "-") | quote }}
{{- end }}
{{- with .selector }}
selector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The beginning of a job's pod template. Containers and volumes follow. */}}
{{- define "jobPod" -}}
metadata:
  labels: { {{- include "fullname" . }}-client: "true"}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  {{- include "securityContext" .Values.podSecurityContext | nindent 2 }}
  {{- include "pullSecrets" . | nindent 2 }}
  {{- range $key := list "nodeSelector" "tolerations" }}
  {{- with index $.Values $key }}
  {{ $key }}: {{- include "render" (list $ .) | nindent 4 }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* Part of a job's container. More mounts may follow. */}}
{{- define "jobContainer" -}}
image: {{ include "image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "securityContext" .Values.containerSecurityContext }}
volumeMounts:
  - {name: tmp, mountPath: /tmp}
  - {name: tmp, mountPath: /bitnami/zookeeper}
  - {name: ensemble, mountPath: /ensemble}
  {{- if include "toolsUseTls" . }}
  - {name: client-tls, mountPath: /certs/client}
  {{- end }}
{{- end }}

{{- define "jobVolumes" -}}
{{- $name := include "fullname" . -}}
- {name: tmp, emptyDir: {}}
- {name: ensemble, configMap: {name: {{ $name }}-ensemble, optional: false}}
{{- if include "toolsUseTls" . }}
- {name: client-tls, secret: {secretName: {{ .Values.tls.client.existingSecret | default (print $name "-client-crt") }}, optional: false}}
{{- end }}
{{- end }}

{{- define "toolsUseTls" }}{{ if and .Values.tls.client.enabled (not .Values.tls.plaintextJobs) }}true{{ end }}{{ end }}

{{- define "jobVariables" -}}
{{ include "variables" . }}
- {name: ZOO_CONF_DIR, value: /tmp}
- {name: ZOOCFGDIR, value: /tmp}
{{- if include "toolsUseTls" . }}
- {name: ENSEMBLE_TLS_PORT, value: /ensemble/tls-port}
{{ include "tlsVariables" (list . "client") }}
{{- end }}
{{- end }}
