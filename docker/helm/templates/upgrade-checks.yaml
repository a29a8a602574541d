{{- /* Renders nothing. Refuses an upgrade in which old and new pods would reject each other. */ -}}

{{/* Whether the members' settings of one pod accept the login of another: (list SERVER LEARNER). */}}
{{- define "acceptsLogin" }}
{{- $server := index . 0 }}
{{- $learner := index . 1 }}
{{- $passwords := regexSplit "[,; ]+" $server.serverPasswords -1 }}
{{- range $i, $user := regexSplit "[,; ]+" $server.serverUsers -1 }}
{{- if and (eq $user $learner.learnerUser) (lt $i (len $passwords)) }}
{{- if eq (index $passwords $i) $learner.learnerPassword }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- $name := include "fullname" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}

{{- /* The added pods could not log in at the old ones to get a vote, and the rollout would wait for the added pods. */}}
{{- if and $running (include "toolsUseTls" .) (gt (int .Values.replicaCount) (int $running.spec.replicas)) }}
{{- if not (contains "ZOO_TLS_CLIENT_ENABLE" (toJson $running.spec.template)) }}
{{- fail "one upgrade cannot both turn on tls.client.enabled and raise replicaCount: upgrade in two steps" }}
{{- end }}
{{- end }}

{{- /* A single pod has nobody to reject. If a pod is not ready, the upgrade may be the repair. */}}
{{- if and (gt $ready 1) (eq $ready (dig "spec" "replicas" 0 $running | int)) }}
{{- $advice := ", because old and new pods would reject each other: see `ferrokeeper help kubernetes-security change-the-security-between-members`" }}
{{- $variables := dict }}
{{- range (first $running.spec.template.spec.containers).env }}{{ $_ := set $variables .name (.value | default "") }}{{ end }}
{{- $new := .Values.auth.quorum }}

{{- /* Further settings may let a pod accept both kinds of peers. Those in other objects are not checked. */}}
{{- if not (or .Values.existingConfigmap .Values.extraEnvVarsCM .Values.extraEnvVarsSecret) }}
{{- $configuration := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-configuration") }}
{{- $settings := list .Values.configuration .Values.jvmFlags .Values.extraEnvVars $configuration.data | toJson }}
{{- if and (ne .Values.tls.quorum.enabled (hasKey $variables "ZOO_TLS_QUORUM_ENABLE")) (not (regexMatch "sslQuorum|ZOO_TLS_QUORUM_ENABLE" $settings)) }}
{{- fail (print "tls.quorum.enabled cannot change in one rollout" $advice) }}
{{- end }}
{{- if and (ne $new.enabled (hasKey $variables "ZOO_ENABLE_QUORUM_AUTH")) (not (regexMatch "RequireSasl|ZOO_ENABLE_QUORUM_AUTH" $settings)) }}
{{- fail (print "auth.quorum.enabled cannot change in one rollout" $advice) }}
{{- end }}
{{- end }}

{{- $secret := (lookup "v1" "Secret" .Release.Namespace (print $name "-quorum-auth")).data }}
{{- if and $secret $new.enabled (not $new.existingSecret) }}
{{- $old := dict "learnerUser" (get $variables "ZOO_QUORUM_LEARNER_USER") "serverUsers" (get $variables "ZOO_QUORUM_SERVER_USERS") }}
{{- $_ := set $old "learnerPassword" (get $secret "quorum-learner-password" | b64dec) }}
{{- $_ := set $old "serverPasswords" (get $secret "quorum-server-password" | b64dec) }}
{{- $isCompatible := and (include "acceptsLogin" (list $old $new)) (include "acceptsLogin" (list $new $old)) }}
{{- if and (include "acceptsLogin" (list $old $old)) (not $isCompatible) }}
{{- fail (print "the login of auth.quorum cannot change in one rollout" $advice) }}
{{- end }}
{{- end }}
{{- end }}
