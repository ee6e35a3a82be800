{{/* The name of the cluster. Kubernetes adds up to 11 characters in labels. */}}
{{- define "flaredb.name" -}}
{{- $name := contains "flaredb" .Release.Name | ternary .Release.Name (printf "%s-flaredb" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "flaredb.repository" -}}
{{ required "image.repository must say where the image is" .Values.image.repository }}
{{- end }}

{{/* Not empty if the release has a cluster. */}}
{{- define "flaredb.hasCluster" -}}
{{- if not (and .Values.cluster .Values.operator) }}
{{- fail "use --reset-then-reuse-values: --reuse-values drops the defaults of this chart" }}
{{- end }}
{{- if or .Values.cluster.enabled .Values.tls.secretName .Values.insecure }}yes{{ end }}
{{- end }}
