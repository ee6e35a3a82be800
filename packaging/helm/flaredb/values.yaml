# The image of a release has both the database and the operator.
image:
  # Required: where the image is.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  # Finalizes the upgrade once all nodes run this tag. That cannot be undone.
  finalizedTag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

operator:
  # A namespace has one operator. Turn this off in its further releases.
  enabled: true
  # The default is the repository above with the chart's appVersion, whatever the cluster's tag is.
  image: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []

cluster:
  # Whether the release has a cluster. tls.secretName and insecure also ask for one.
  enabled: false

# All below are the fields of that cluster, which `kubectl explain flarecluster.spec` describes. These can be added:
# superuser, encryption, backup, restoreFrom, proxy, networkPolicy, podMonitorLabels and serviceAccountName.
replicas: 3
founders: 3

tls:
  # A Secret with the CA's certificate and one certificate for all nodes. Without it, the operator issues certificates.
  secretName: ""
  # The keys of the three files in that Secret.
  caKey: ca.crt
  certificateKey: node.crt
  privateKeyKey: node.key
# Runs without TLS and passwords. Anything that reaches a pod can read and change all data.
insecure: false

resources:
  requests:
    cpu: "2"
  limits:
    # Required. Kubernetes also takes it as the request.
    memory: 4Gi
memoryPercent: 80

storage:
  size: 50Gi
  className: ""

# "required" never puts two nodes on one machine. "preferred" allows it, and that machine's loss can then cost a quorum.
antiAffinity: required
# Raise this with the flags --stop-… in extraArgs, whose defaults take at most 190 s.
terminationGracePeriodSeconds: 210

service:
  type: ClusterIP
  annotations: {}

clusterDomain: cluster.local
# More flags of `flaredb start`, such as --log-format=json.
extraArgs: []
podAnnotations: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
