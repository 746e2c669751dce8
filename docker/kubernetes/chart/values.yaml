# For a chart that has this one as a dependency with `condition: kvd.enabled`. The templates don't read it.
enabled: true

# The name of the objects. By default it is the release's name, and RELEASE-kvd in a dependency. Changing either value
# in an installed release replaces its cluster with an empty one.
fullnameOverride: ""
# Replaces "kvd" in the label app.kubernetes.io/name, and names the objects RELEASE-NAME.
nameOverride: ""
# Labels for all objects and pods.
commonLabels: {}

# The image, as you pushed it.
image:
  # "kvd" stands for an image that you loaded into the machines, as with kind or minikube. It is never pulled.
  repository: kvd
  # By default the chart's version of kvd.
  tag: ""
  # Such as sha256:…; takes precedence over the tag.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: ""
# Secrets with the credentials of the registry: names, or objects with a name.
imagePullSecrets: []

# The number of nodes. At least three, or the cluster can't survive the loss of one.
replicas: 3

# Each node's zone (docs/zones.md). Copies are spread over the zones, so that one zone can fail.
zone:
  # Takes it from the pod's label topology.kubernetes.io/zone, which Kubernetes sets from version 1.35 on.
  fromLabel: true
  # For older clusters, instead of the label: the zone of every machine that may run a pod, such as {worker-1: east}.
  nodes: {}

# Where clients outside Kubernetes reach each pod (docs/cluster.md), such as $(POD_NAME).kvd.example.com:443.
# $(POD_NAME) and $(HOST_IP) are replaced. The chart doesn't create the Services or DNS records for these addresses.
advertise:
  http: ""
  # For the binary protocol; by default the host of `http` with port 3100.
  binary: ""

# What each node requests of its machine. It may use no more memory than this; about two thirds of it are for data.
memory: 2Gi
cpu: "1"
# Merged over the requests and limits that follow from memory and cpu.
resources: {}

# The size of a volume for each node, such as 8Gi, so that data survives a stop of all pods. It needs room for three
# snapshots of the whole cluster. docs/kubernetes.md shows how to add volumes to an installed release.
storage: ""
# The class of those volumes; empty for the default class.
storageClass: ""
# A snapshot to load if the pods create a new cluster (--restore).
restore:
  # A volume that all pods can mount, such as {persistentVolumeClaim: {claimName: backups}}.
  volume: {}
  # The snapshot's path in that volume.
  file: ""

# Further settings of kvd, by their environment variables (docs/options.md), such as KVD_REPLICAS: 5.
env: {}
# The contents of the configuration file (--config), such as {limits: {value: 1048576}}.
config: {}
# Further command-line arguments.
extraArgs: []
# Further environment variables in the format of Kubernetes, such as those with valueFrom.
extraEnv: []
# Secrets and ConfigMaps whose fields become environment variables.
envFrom: []

# An existing Secret with the cluster's key in the field "key". Without one, the chart makes a key and keeps it. Set
# this if your tool renders the chart without asking the cluster, as Argo CD does: it would get another key each time.
keySecret: ""
# A Secret with a second key, which nodes accept but don't send with. For key rotation.
acceptedKeySecret: ""
# An existing Secret with the clients' tokens (docs/access.md) in the field "tokens". Without one, clients need none.
tokenSecret: ""

# TLS for clients (docs/tls.md). Links between the nodes are encrypted without it.
tls:
  # An existing Secret with the fields "tls.crt" and "tls.key", as cert-manager creates it. Renewals need no restart.
  secret: ""
  # A name in that certificate, for the commands in the pods and for Prometheus. By default NAME.NAMESPACE.svc.
  serverName: ""
  # A Secret with authorities in the field "ca.crt". If set, clients need a certificate from one of them.
  clientCASecret: ""
  # Also serves plain clients, while you move them to TLS.
  optional: false

# The Service for clients.
service:
  # ClusterIP (the default), NodePort or LoadBalancer.
  type: ""
  port: 3000
  # 0 lets Kubernetes choose one.
  nodePort: 0
  loadBalancerSourceRanges: []
  annotations: {}
  labels: {}

# Restricts the peer port to the nodes, and their outgoing traffic to each other and DNS.
networkPolicy:
  enabled: true
  # Who may reach port 3000, as in a rule's `from`. Everyone if empty. Remember to include Prometheus.
  clients: []
  # Further rules, for example for clients of the binary protocol on port 3100.
  extraIngress: []
  extraEgress: []

# Lets Kubernetes evict only one pod at a time.
podDisruptionBudget:
  enabled: true

# Makes the Prometheus Operator scrape the pods.
serviceMonitor:
  enabled: false
  # Labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # Such as 15s; by default that of Prometheus.
  interval: ""
  # A Secret with a read token in the field "token". Required with tokenSecret.
  tokenSecret: ""
  # With tls.secret: fields that replace the default, which trusts "ca.crt" of that Secret, or add a client certificate.
  tlsConfig: {}
  relabelings: []

# How long a stopping node may take to hand over its data. The default is enough for 30 GiB per core.
terminationGracePeriodSeconds: 600
# The StatefulSet's update strategy. {rollingUpdate: {partition: 1}} leaves the first pod on the old version.
updateStrategy: {}

# Runs as user and group 10001. With false the platform must assign them, as OpenShift does.
fixedUser: true
# Merged over the pod's security context, which meets the "restricted" Pod Security Standard.
podSecurityContext: {}
# Merged over the container's.
securityContext: {}

# Merged over the default startup probe.
startupProbe: {}
# Merged over the default liveness probe.
livenessProbe: {}
# Merged over the default readiness probe.
readinessProbe: {}

# Replaces the default, which prefers different machines and zones. The labelSelector may be omitted.
topologySpreadConstraints: []
# The pod's affinity. Unless you set podAntiAffinity or topologySpreadConstraints, pods also prefer different machines.
affinity: {}

# These go into the pod as they are.
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccountName: ""
initContainers: []
extraContainers: []
extraVolumes: []
extraVolumeMounts: []
