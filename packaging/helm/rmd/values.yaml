# See docs/operations/kubernetes.md.

# An image built from packaging/Containerfile, with its tag. The default is the published image of
# this version, if there is one.
image: ""
imagePullPolicy: ""
imagePullSecrets: []

# The name of all objects. The default is the release's name. In a parent chart, `-rmd` is appended.
fullnameOverride: ""
# Labels for all objects.
labels: {}
# The DNS domain of the Kubernetes cluster, for the certificates of cert-manager.
clusterDomain: cluster.local

# Allow an upgrade that restarts the pods while one of them is not ready. Holders may lose their locks.
upgradeWhileUnready: false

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

# The text of a file of lock types. Pass it with `--set-file lockTypes=lock-types.toml`.
lockTypes: ""

# The log level or filter of rmd.
log: info

# Additions to the rmd container, such as the argument `--log-format=json`.
extraArgs: []
extraEnv: []
extraVolumeMounts: []
extraVolumes: []

# Each pod's volume. To change the size, see docs/operations/kubernetes.md#enlarge-the-volumes.
storage:
  # etcd's quota is 2 GiB, and its logs need more space.
  size: 4Gi
  # The default is the cluster's default storage class.
  className: ""

# Do not limit the CPU, because a throttled member misses heartbeats.
resources:
  requests: {cpu: 250m, memory: 256Mi}

etcd:
  # An image with etcd and etcdctl on the PATH, and the version in its tag. It needs no shell.
  # The default is the newest tested version. Version 3.5.33 has security fixes.
  image: gcr.io/etcd-development/etcd:v3.5.30
  # A new installation with a higher number starts an empty etcd on the existing volumes.
  generation: 0
  extraArgs: []
  extraEnv: []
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

# Admits only the members to etcd. Each list has the peers of a NetworkPolicy, and is open if empty.
networkPolicy:
  enabled: false
  clients: []
  monitoring: []

# `required` puts each member on a different node. Use `preferred` with fewer than three nodes.
antiAffinity: required
# A `podAntiAffinity` here replaces the rules of `antiAffinity`.
affinity: {}
topologySpreadConstraints: []
serviceAccountName: ""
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
