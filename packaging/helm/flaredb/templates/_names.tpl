{{/* The name of the StatefulSet and of the clients' Service. Kubernetes adds up to 11 characters in labels. */}}
{{- define "flaredb.name" -}}
{{- $name := contains "flaredb" .Release.Name | ternary .Release.Name (printf "%s-flaredb" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The DNS domain in which each pod has its name. */}}
{{- define "flaredb.domain" -}}
{{ include "flaredb.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "flaredb.selector" -}}
app.kubernetes.io/name: flaredb
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "flaredb.labels" -}}
{{ include "flaredb.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The value of --join. It does not depend on the number of replicas, so scaling restarts no pod. */}}
{{- define "flaredb.join" -}}
{{- range $n := until (int .Values.founders) -}}
{{ if $n }},{{ end }}{{ include "flaredb.name" $ }}-{{ $n }}.{{ include "flaredb.domain" $ }}:26257
{{- end -}}
{{- end }}

{{/* The value of --memory. */}}
{{- define "flaredb.memory" -}}
{{- $limit := toString .Values.resources.limits.memory -}}
{{- if not (regexMatch "^[1-9][0-9]*[MG]i$" $limit) -}}
{{- fail "resources.limits.memory must be a whole number of Mi or Gi" -}}
{{- end -}}
{{- $mebibytes := mul (regexFind "^[0-9]+" $limit) (hasSuffix "Gi" $limit | ternary 1024 1) -}}
{{- $share := div (mul $mebibytes .Values.memoryPercent) 100 -}}
{{- if lt $share 512 -}}
{{- fail "memoryPercent of resources.limits.memory must be 512Mi or more" -}}
{{- end -}}
{{ $share }}MiB
{{- end }}
