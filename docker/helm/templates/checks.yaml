{{- /* Renders nothing. Refuses values of Bitnami's chart that cannot work here, with better messages than a schema's. */ -}}
{{- range $path, $default := (.Files.Get "bitnami.yaml" | fromYaml).unsupported }}
{{- $value := include "valueAt" (list $ $path) }}
{{- if and $value (ne $value (toJson $default)) }}
{{- fail (print $path " is not supported: see \"Coming from Bitnami's chart\" in `helm show readme`") }}
{{- end }}
{{- end }}
{{- if regexMatch "bitnami[a-z]*/zookeeper$" .Values.image.repository }}
{{- fail (print "image.repository " .Values.image.repository " is Bitnami's image: name Ferrokeeper's") }}
{{- end }}
{{- if regexMatch "^3\\.[0-9]+" .Values.image.tag }}
{{- fail (print "image.tag " .Values.image.tag " is a version of ZooKeeper: remove it to get Ferrokeeper " .Chart.AppVersion) }}
{{- end }}
