{{- if dig "operator" "enabled" false .Values.AsMap }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: flaredb-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: flaredb-operator
rules:
  - {apiGroups: [flaredb.io], resources: [flareclusters], verbs: [get, list, watch]}
  - {apiGroups: [flaredb.io], resources: [flareclusters/status], verbs: [patch]}
  - {apiGroups: [flaredb.io], resources: [flareclusters/finalizers], verbs: [update]}
  - {apiGroups: [""], resources: [pods], verbs: [list, watch, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, patch, delete]}
  - {apiGroups: [""], resources: [configmaps, secrets, services], verbs: [get, create, patch, delete]}
  - {apiGroups: [apps], resources: [statefulsets, deployments], verbs: [get, create, update, patch, delete]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get, create, patch, delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch, delete]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [get, list, create, patch, delete]}
  - {apiGroups: [monitoring.coreos.com], resources: [podmonitors], verbs: [get, create, patch]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: flaredb-operator
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: flaredb-operator}
subjects:
  - {kind: ServiceAccount, name: flaredb-operator, namespace: {{ quote .Release.Namespace }}}
---
# The operator reads the zones of machines, and whether a class of volumes can grow.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: flaredb-operator-{{ .Release.Namespace }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: flaredb-operator-{{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: flaredb-operator-{{ .Release.Namespace }}}
subjects:
  - {kind: ServiceAccount, name: flaredb-operator, namespace: {{ quote .Release.Namespace }}}
{{- end }}
