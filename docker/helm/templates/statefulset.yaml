{{- $name := include "fullname" . }}
{{- $ports := .Values.containerPorts }}
{{- $configMap := .Values.existingConfigmap | default (.Values.configuration | empty | ternary "" (print $name "-configuration")) }}
{{- /* By the names of the volumes, which are those of Bitnami's chart. */}}
{{- $volumes := dict "data" .Values.persistence }}
{{- if .Values.dataLogDir }}
{{- $_ := set $volumes "data-log" (merge (omit .Values.persistence "size" "existingClaim" "selector") .Values.persistence.dataLogDir) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "metadata" (list . "") | nindent 2 }}
  {{- include "annotations" (list . dict) | nindent 2 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  {{- /* `--reuse-values` leaves out the defaults that an older chart lacked. */}}
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 35 }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  # Without each other they never serve.
  podManagementPolicy: Parallel
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  selector: {matchLabels: {{ include "selects" . }}}
  template:
    metadata:
      labels:
        {{- include "selector" . | nindent 8 }}
        {{- with merge (dict) .Values.podLabels .Values.commonLabels }}{{ include "render" (list $ .) | nindent 8 }}{{ end }}
      annotations:
        # A container reads its passwords once: another one restarts it, or the old one would go on to count. Hard to guess
        # from, which a plain checksum is not. Without those between members: they would not find together meanwhile.
        ferrokeeper/accounts: {{ derivePassword 1 "long" (list .Values.auth.client .Values.auth.super | toJson) "accounts" $name | quote }}
        {{- with .Values.configuration }}
        ferrokeeper/configuration: {{ derivePassword 1 "long" (tpl . $) "configuration" $name | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ include "render" (list $ .) | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name | default (ternary $name "default" .Values.serviceAccount.create) }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- include "securityContext" .Values.podSecurityContext | nindent 6 }}
      {{- include "pullSecrets" . | nindent 6 }}
      {{- if .Values.affinity }}
      affinity: {{- include "render" (list $ .Values.affinity) | nindent 8 }}
      {{- else if .Values.podAntiAffinityPreset }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ include "selects" . }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {{ include "selects" . }}}
          {{- end }}
      {{- end }}
      {{- range $key := list "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" "schedulerName" "hostAliases" "dnsPolicy" "dnsConfig" "initContainers" }}
      {{- with index $.Values $key }}
      {{ $key }}: {{- include "render" (list $ .) | nindent 8 }}
      {{- end }}
      {{- end }}
      containers:
        - name: zookeeper
          image: {{ include "image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [ensemble.sh, start]
          {{- include "securityContext" .Values.containerSecurityContext | nindent 10 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: ZOO_CONF_DIR, value: /bitnami/zookeeper/conf}
            - {name: ZOOCFGDIR, value: /bitnami/zookeeper/conf}
            {{- if $configMap }}
            - {name: ENSEMBLE_SETTINGS, value: /settings/zoo.cfg}
            {{- end }}
            {{- with .Values.dataLogDir }}
            - {name: ZOO_DATA_LOG_DIR, value: {{ clean . | quote }}}
            {{- end }}
            - {name: ENSEMBLE_PORTS, value: "{{ $ports.follower }}:{{ $ports.election }}"}
            {{- include "variables" . | nindent 12 }}
            - {name: ZOO_TICK_TIME, value: {{ .Values.tickTime | quote }}}
            - {name: ZOO_INIT_LIMIT, value: {{ .Values.initLimit | quote }}}
            - {name: ZOO_SYNC_LIMIT, value: {{ .Values.syncLimit | quote }}}
            - {name: ZOO_MAX_CLIENT_CNXNS, value: {{ .Values.maxClientCnxns | int | quote }}}
            - {name: ZOO_MAX_SESSION_TIMEOUT, value: {{ .Values.maxSessionTimeout | int | quote }}}
            - {name: ZOO_4LW_COMMANDS_WHITELIST, value: {{ .Values.fourlwCommandsWhitelist | default "srvr, mntr, ruok" | quote }}}
            - {name: ZOO_LISTEN_ALLIPS_ENABLED, value: {{ ternary "yes" "no" .Values.listenOnAllIPs | quote }}}
            - {name: ZOO_AUTOPURGE_INTERVAL, value: {{ .Values.autopurge.purgeInterval | quote }}}
            - {name: ZOO_AUTOPURGE_RETAIN_COUNT, value: {{ .Values.autopurge.snapRetainCount | quote }}}
            - {name: ZOO_LOG_LEVEL, value: {{ .Values.logLevel | quote }}}
            - {name: ZOO_ENABLE_ADMIN_SERVER, value: "yes"}
            - {name: ZOO_ADMIN_SERVER_PORT_NUMBER, value: {{ $ports.adminServer | quote }}}
            {{- with .Values.jvmFlags }}
            - {name: JVMFLAGS, value: {{ . | quote }}}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: ZOO_ENABLE_PROMETHEUS_METRICS, value: "yes"}
            - {name: ZOO_PROMETHEUS_METRICS_PORT_NUMBER, value: {{ $ports.metrics | quote }}}
            {{- end }}
            {{- with .Values.auth.quorum }}
            {{- if .enabled }}
            {{- $secret := .existingSecret | default (print $name "-quorum-auth") }}
            - {name: ZOO_ENABLE_QUORUM_AUTH, value: "yes"}
            - {name: ZOO_QUORUM_LEARNER_USER, value: {{ .learnerUser | quote }}}
            - {name: ZOO_QUORUM_SERVER_USERS, value: {{ .serverUsers | quote }}}
            {{- include "secretVariable" (list "ZOO_QUORUM_LEARNER_PASSWORD" $secret "quorum-learner-password") | nindent 12 }}
            {{- include "secretVariable" (list "ZOO_QUORUM_SERVER_PASSWORDS" $secret "quorum-server-password") | nindent 12 }}
            {{- end }}
            {{- end }}
            {{- range $side := list "client" "quorum" }}
            {{- if (index $.Values.tls $side).enabled }}
            {{- include "tlsVariables" (list $ $side) | nindent 12 }}
            {{- end }}
            {{- end }}
            {{- with .Values.tls.quorum }}
            {{- if and .enabled .autoGenerated (not .existingSecret) (ne .auth "none") }}
            {{- /* This CA has signed only the certificate that all pods share. Checking a dialling pod's name would add nothing, and needs reverse DNS. */}}
            - {name: ZOO_CFG_ssl_quorum_clientHostnameVerification, value: "false"}
            {{- end }}
            {{- end }}
            - {name: ZOO_TLS_PORT_NUMBER, value: {{ $ports.tls | quote }}}
            {{- if include "toolsUseTls" . }}
            - {name: ENSEMBLE_TLS_PORT, value: {{ $ports.tls | quote }}}
            {{- end }}
            {{- with .Values.extraEnvVars }}{{ include "render" (list $ .) | nindent 12 }}{{ end }}
          {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
          envFrom:
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef: {name: {{ . }}}
            {{- end }}
            {{- with .Values.extraEnvVarsSecret }}
            - secretRef: {name: {{ . }}}
            {{- end }}
          {{- end }}
          ports:
            - {name: client, containerPort: {{ $ports.client }}}
            - {name: follower, containerPort: {{ $ports.follower }}}
            - {name: election, containerPort: {{ $ports.election }}}
            - {name: http-admin, containerPort: {{ $ports.adminServer }}}
            {{- if .Values.tls.client.enabled }}
            - {name: client-tls, containerPort: {{ $ports.tls }}}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: {{ $ports.metrics }}}
            {{- end }}
          {{- range $probe := list "livenessProbe" "readinessProbe" "startupProbe" }}
          {{- with index $.Values (print "custom" (title $probe)) }}
          {{ $probe }}: {{- include "render" (list $ .) | nindent 12 }}
          {{- else }}
          {{- if (index $.Values $probe).enabled }}
          {{ $probe }}: {{- omit (index $.Values $probe) "enabled" "probeCommandTimeout" | toYaml | nindent 12 }}
            {{- if eq $probe "readinessProbe" }}
            {{- /* The file exists from the start of the container until the other pods can reach this one. */}}
            exec: {command: [sh, -c, "! cat /tmp/not-ready 2> /dev/null && wget -q -Y off -O - http://127.0.0.1:{{ $ports.adminServer }}/ready"]}
            {{- else }}
            httpGet: {path: /live, port: http-admin}
            {{- end }}
          {{- end }}
          {{- end }}
          {{- end }}
          {{- /* The pod serves until the service has stopped routing to it. Otherwise a client reconnects to an address that is
            gone, and its session expires before that attempt times out. */}}
          {{- $hooks := deepCopy (.Values.lifecycleHooks | default dict) }}
          {{- $_ := set $hooks "preStop" ($hooks.preStop | default (fromYaml "exec: {command: [sleep, '5']}")) }}
          lifecycle: {{- include "render" (list $ $hooks) | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /bitnami/zookeeper}
            {{- with .Values.dataLogDir }}
            - {name: data-log, mountPath: {{ clean . | quote }}}
            {{- end }}
            {{- if $configMap }}
            - {name: settings, mountPath: /settings}
            {{- end }}
            - {name: ensemble, mountPath: /ensemble}
            - {name: tmp, mountPath: /tmp}
            {{- range $side := list "client" "quorum" }}
            {{- if (index $.Values.tls $side).enabled }}
            - {name: {{ $side }}-tls, mountPath: /certs/{{ $side }}}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ include "render" (list $ .) | nindent 12 }}{{ end }}
        {{- with .Values.sidecars }}{{ include "render" (list $ .) | nindent 8 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: ensemble, configMap: {name: {{ $name }}-ensemble}}
        {{- with $configMap }}
        - {name: settings, configMap: {name: {{ tpl . $ }}}}
        {{- end }}
        {{- $claims := dict }}
        {{- range $volume, $_ := $volumes }}
        {{- if not .enabled }}
        - {name: {{ $volume }}, emptyDir: {}}
        {{- else if .existingClaim }}
        - {name: {{ $volume }}, persistentVolumeClaim: {claimName: {{ .existingClaim }}}}
        {{- else }}
        {{- $_ := set $claims $volume . }}
        {{- end }}
        {{- end }}
        {{- range $side := list "client" "quorum" }}
        {{- with index $.Values.tls $side }}
        {{- if .enabled }}
        - {name: {{ $side }}-tls, secret: {secretName: {{ .existingSecret | default (print $name "-" $side "-crt") }}}}
        {{- end }}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ include "render" (list $ .) | nindent 8 }}{{ end }}
  {{- with $claims }}
  volumeClaimTemplates:
    {{- range $volume, $_ := . }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ $volume }}
        {{- with .annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with .labels }}
        labels: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec: {{- include "claim" (list $ .) | nindent 8 }}
    {{- end }}
  {{- end }}
{{- if and .Values.configuration (not .Values.existingConfigmap) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metadata" (list . "-configuration") | nindent 2 }}
data:
  zoo.cfg: {{ tpl .Values.configuration . | toJson }}
{{- end }}
---
# How many pods there are, for those that look for an ensemble. In the pods' own description it would restart them all.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metadata" (list . "-ensemble") | nindent 2 }}
data:
  size: {{ .Values.replicaCount | quote }}
  {{- if .Values.tls.client.enabled }}
  tls-port: {{ $ports.tls | quote }}
  {{- end }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "metadata" (list . "") | nindent 2 }}
  {{- include "annotations" (list . .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- range .Values.extraDeploy }}
---
{{ tpl (kindIs "string" . | ternary . (toYaml .)) $ }}
{{- end }}
