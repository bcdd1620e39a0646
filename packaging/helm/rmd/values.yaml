# See docs/operations/kubernetes.md.

# Required. An image built from packaging/Containerfile, with its tag.
image: ""
imagePullSecrets: []

# An upgrade cannot change the next four values.

# 3 for a cluster, or 1 for a standalone server without etcd.
replicas: 3
# How long an unresponsive client keeps its locks, in whole seconds.
lease: 15s
# Have cert-manager issue the certificates, in place of `rmctl setup kubernetes`.
certManager: false
# Run without TLS and access rules. Any pod can then take any lock and write to etcd.
insecure: false

# Access rules for clients, with the keys of docs/operations/security.md#access-rules.
# The chart adds the rules for the members and for the identity `admin`.
rules:
  allow:
    - who: [client, "rm://client/*"]
      what: [write, inspect]
  deny: []

# The longest time for which the cluster's DNS returns a replaced pod's old address. A member
# waits this long before it takes over locks. CoreDNS usually caches for 30 s.
dnsCacheSeconds: 35

# The log level or filter of rmd.
log: info

# Each pod's volume. Kubernetes does not allow an upgrade to change these values.
storage:
  # etcd's quota is 2 GiB, and its logs need more space.
  size: 4Gi
  # The default is the cluster's default storage class.
  className: ""

# Do not limit the CPU, because a throttled member misses heartbeats.
resources:
  requests: {cpu: 250m, memory: 256Mi}

etcd:
  # etcd 3.5 or 3.6, with etcd and etcdctl on the PATH. The image needs no shell.
  image: gcr.io/etcd-development/etcd:v3.6.15
  # Let an etcd server with an empty volume join. Set this only while you replace a lost volume.
  rejoin: false
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# These resources need the Prometheus operator.
prometheus:
  podMonitor: false
  # The alerts cover every release, so enable them for only one.
  alerts: false
  # The labels by which your Prometheus selects both resources.
  labels: {}

# `required` puts each member on a different node. Use `preferred` with fewer than three nodes.
antiAffinity: required
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# On a platform that assigns the IDs, set the first three to null.
podSecurityContext:
  runAsUser: 7600
  runAsGroup: 7600
  fsGroup: 7600
  # Otherwise, each mount would make the private files group-writable.
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
