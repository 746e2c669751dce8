# The image, as you pushed it. Without a tag it is that of the chart's version of kvd.
image:
  repository: kvd
  tag: ""

# The number of nodes. At least three, or the cluster can't survive the loss of one.
replicas: 3

# What each node requests of its machine. It may use no more memory than this; about two thirds of it are for data.
memory: 2Gi
cpu: "1"

# The size of a volume for each node, such as 8Gi, so that data survives a stop of all pods. It needs room for three
# snapshots of the whole cluster. Kubernetes can't add volumes to a StatefulSet that exists.
storage: ""
# The class of those volumes; empty for the default class.
storageClass: ""

# Further settings of kvd, by their environment variables (docs/options.md), such as KVD_REPLICAS: "5".
env: {}

# An existing Secret with the cluster's key in the field "key". Without one, the chart makes a key and keeps it. Set
# this if your tool renders the chart without asking the cluster, as Argo CD does: it would get another key each time.
keySecret: ""
