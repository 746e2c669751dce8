apiVersion: v2
name: kvd
description: A self-clustering, in-memory key-value server
type: application
version: 0.3.0
# The version of kvd, and the tag of its image unless image.tag says otherwise.
appVersion: 0.3.0
