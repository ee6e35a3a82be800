{{- $name := include "flaredb.name" . }}
{{- $hasCluster := include "flaredb.hasCluster" . }}

{{- /* Helm deletes what an earlier chart has made and this one lacks, unless that is marked. */}}
{{- range $object := list (list "apps/v1" "StatefulSet" $name) (list "v1" "Service" $name) (list "v1" "Service" (print $name "-nodes")) }}
{{- $marks := lookup (index $object 0) (index $object 1) $.Release.Namespace (index $object 2) | dig "metadata" "annotations" dict }}
{{- if and (eq (get $marks "meta.helm.sh/release-name") $.Release.Name) (ne (get $marks "helm.sh/resource-policy") "keep") }}
{{- fail (printf "this upgrade would stop all nodes. First run: kubectl -n %s annotate statefulset/%s service/%s service/%s-nodes pdb/%s helm.sh/resource-policy=keep" $.Release.Namespace $name $name $name $name) }}
{{- end }}
{{- end }}

{{- if $hasCluster }}
apiVersion: flaredb.io/v1alpha1
kind: FlareCluster
metadata:
  name: {{ $name }}
spec:
  image: "{{ include "flaredb.repository" . }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
  {{- with .Values.image.finalizedTag }}
  finalizedImage: {{ printf "%s:%s" $.Values.image.repository (toString .) | quote }}
  {{- end }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
  {{- range $group := list "storage" "tls" }}
  {{ $group }}:
    {{- range $field, $value := get $.Values $group }}
    {{- if $value }}
    {{ $field }}: {{ toJson $value }}
    {{- end }}
    {{- end }}
  {{- end }}
  extraArgs: {{ toStrings .Values.extraArgs | toJson }}
  resources:
    {{- range $kind, $amounts := .Values.resources }}
    {{ $kind }}:
      {{- range $resource, $amount := $amounts }}
      {{ $resource }}: {{ quote $amount }}
      {{- end }}
    {{- end }}
  {{- $plain := pick .Values "replicas" "founders" "insecure" "memoryPercent" "antiAffinity" "service" "clusterDomain" "podAnnotations" "nodeSelector" "tolerations" "topologySpreadConstraints" "terminationGracePeriodSeconds" "superuser" "encryption" "backup" "restoreFrom" "proxy" "networkPolicy" "podMonitorLabels" "serviceAccountName" }}
  {{- toYaml $plain | nindent 2 }}
{{- else if and .Release.IsUpgrade (.Capabilities.APIVersions.Has "flaredb.io/v1alpha1") }}
{{- if lookup "flaredb.io/v1alpha1" "FlareCluster" .Release.Namespace $name | dig "metadata" "annotations" "meta.helm.sh/release-name" "" | eq .Release.Name }}
{{- fail (printf "these values would delete the cluster %s. Give the release's earlier values too, or delete it first with kubectl" $name) }}
{{- end }}
{{- end }}
