# A region with three replicas survives the absence of one node.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "flaredb.name" . }}
  labels: {{- include "flaredb.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "flaredb.selector" . | nindent 6 }}
