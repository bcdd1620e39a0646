apiVersion: v2
name: rmd
description: A distributed lock service of three members, each with etcd in its pod
type: application
version: 0.3.0
appVersion: 0.3.0
home: https://example.org/rm
annotations:
  image: example.org/rm/rmd
# Sidecar containers are enabled by default since 1.29.
kubeVersion: ">=1.29.0-0"
