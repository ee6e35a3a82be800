# Gives each pod a stable DNS name. Nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "flaredb.name" . }}-nodes
  labels: {{- include "flaredb.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "flaredb.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 26257, targetPort: grpc}
    - {name: http, port: 8080, targetPort: http}
---
# Leads clients to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "flaredb.name" . }}
  labels: {{- include "flaredb.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "flaredb.selector" . | nindent 4 }}
  ports:
    - {name: sql, port: 5433, targetPort: sql}
