{{- if dig "operator" "enabled" false .Values.AsMap }}
# A namespace has one operator, so its objects have a fixed name.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: flaredb-operator
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: flaredb-operator}
  template:
    metadata:
      # The clusters' network policies admit pods with this label.
      labels: {app.kubernetes.io/name: flaredb-operator}
    spec:
      serviceAccountName: flaredb-operator
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.operator.nodeSelector }}
      tolerations: {{ toJson .Values.operator.tolerations }}
      containers:
        - name: operator
          {{- $image := .Values.operator.image | default (print (include "flaredb.repository" .) ":" .Chart.AppVersion) }}
          image: {{ quote $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [flaredb-operator, run, {{ print "--image=" $image | quote }}]
          resources: {{ toJson .Values.operator.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
{{- end }}
