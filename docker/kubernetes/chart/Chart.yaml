apiVersion: v2
name: kvd
description: A self-clustering, in-memory key-value server
type: application
version: 0.5.0
# The version of kvd, and the tag of its image unless image.tag says otherwise.
appVersion: 0.5.0
# The suffix admits the versions of managed clusters, such as 1.30.2-eks.
kubeVersion: ">=1.27.0-0"
keywords: [key-value, cache, database]
annotations:
  licenses: Apache-2.0
