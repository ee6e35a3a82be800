image:
  # Required: where you have pushed the image of the release.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes. Before you lower it, run `flaredb ctl store remove` for the pods with the highest numbers.
replicas: 3
# The first pods, which found the cluster and are every node's --join list. Never change this after the installation.
founders: 3

# Set either tls.secretName or insecure.
tls:
  # A Secret with the CA's certificate and one node certificate for all pods. docs/start/install.md lists the names it needs.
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
    # Required, as a whole number of Mi or Gi. Kubernetes also takes it as the request.
    memory: 4Gi
# The share of the memory limit that becomes --memory. The rest is a reserve for short peaks.
memoryPercent: 80

storage:
  size: 50Gi
  # The default is the cluster's default class.
  className: ""

# "required" never puts two nodes on one machine. "preferred" allows it, and that machine's loss can then cost a quorum.
antiAffinity: required

# How long a pod may take to stop. It first waits until no quorum needs it, and lets its clients leave. Raise this with
# the flags --stop-… in extraArgs, whose defaults take at most 190 s.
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
