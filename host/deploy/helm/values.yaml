image:
  # Required. Build the image from host/deploy/Containerfile and push it to your registry.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Pod N is node N. Run `headwater remove N` before you lower this, and `headwater readmit N` before pod N returns.
replicas: 3

store:
  # Required: s3://bucket/prefix, az://container/prefix, gs://bucket/prefix or postgres://user@host/database.
  url: ""
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID. Leave it empty with a
  # workload identity.
  secretName: ""

# A faster store for the write-ahead log, such as PostgreSQL or S3 Express. See docs/stores.md.
walStore:
  url: ""
  # Like store.secretName, but only for WAL stores. If it has one AWS_* key, it must have all that they need. The
  # nodes need it until all have moved to another WAL store.
  secretName: ""

# For postgres:// URLs. Both files are read for each new connection, so rotating them needs no restart.
postgres:
  # A Secret with the key password, which holds the password or a .pgpass file.
  passwordSecretName: ""
  # A Secret with the key ca.crt. Turns on sslmode=verify-full, unless the URL sets another.
  caSecretName: ""

# A Secret with the keys cluster-secret and admin-token.
secretName: headwater-credentials

# `required` or `none`: whether stream requests need a token.
auth: required

# HTTPS on the client and admin ports.
tls:
  enabled: true
  # A Secret with the keys tls.crt and tls.key. Defaults to secretName.
  secretName: ""

# Mutual TLS between nodes.
peerTls:
  enabled: true
  # A Secret with the keys tls.crt, tls.key and ca.crt. Defaults to secretName.
  secretName: ""
  # `accept`, `prefer` or `require`. In a running cluster without peer TLS, upgrade with each in turn.
  mode: require

# `forward` works behind one address. `redirect` needs clients that can reach every pod by its DNS name.
routing: forward

# Lets the Prometheus Operator scrape the nodes. Add the key admin-read-token to the Secret secretName first.
serviceMonitor:
  enabled: false
  labels: {}
  # Replaces the default, which trusts the key ca.crt of the TLS Secret.
  tlsConfig: {}

# The policy of a new cluster. Later changes have no effect: use `headwater policy deploy` for those.
initialPolicy:
  # builtin:NAME, or the path of a component in your image or in one of extraVolumeMounts.
  component: ""
  # The text of its configuration, for example from `--set-file initialPolicy.config=rules.toml`.
  config: ""
  # fallback or refuse. If empty, a policy on the current interface refuses.
  onFailure: ""

# Further flags of `headwater serve`, and environment variables in the format of a container's `env`.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

service:
  type: ClusterIP
  port: 4437
  annotations: {}

# Holds the Raft log and the metadata, but no stream data. See docs/sizing.md.
persistence:
  # If empty, an existing release keeps its size, and a new one gets 300Gi, for seven months of a million chats a day.
  # `helm template` and Argo CD cannot see which it is, and use 10Gi. To change it, see "Grow the volumes" in
  # docs/kubernetes.md.
  size: ""
  storageClassName: ""

# Only for `helm template`: an install or upgrade rejects these. See "Restore" in docs/kubernetes.md.
restore:
  enabled: false
  # Further flags of `headwater restore`, such as --dry-run.
  extraArgs: []

# A node sizes its caches from the memory limit.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

# `RollingUpdate` replaces a pod even while another is down, so start it only when all pods are ready. With
# `OnDelete`, you evict the pods, and the disruption budget keeps the quorum. See docs/kubernetes.md.
updateStrategy: RollingUpdate

# How long a terminating pod keeps serving while load balancers remove it. Needs Kubernetes 1.30.
preStopSeconds: 5
# Longer than preStopSeconds and --drain-timeout together.
terminationGracePeriodSeconds: 30
clusterDomain: cluster.local
serviceAccountName: ""
# Fields of each pod's securityContext. They add to or replace the chart's runAsNonRoot, seccompProfile and
# fsGroupChangePolicy. If the platform assigns the ids, as OpenShift does, set these three to "".
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
# For all pods, including those of `helm test` and the restore Job.
podAnnotations: {}
# The same. The pods keep the chart's app.kubernetes.io/name and app.kubernetes.io/instance, which select them.
podLabels: {}
nodeSelector: {}
tolerations: []
# `preferred` or `required`: whether a pod may start where it makes the zones uneven. With `required`, pods run only on
# machines with the label topology.kubernetes.io/zone.
zoneSpread: preferred
# Replaces zoneSpread.
topologySpreadConstraints: []
# By default, pods prefer different machines.
affinity: {}
