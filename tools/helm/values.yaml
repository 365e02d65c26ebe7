# docs/operating/deploying.md has examples.

image:
  # Build it with tools/compose/Dockerfile, and push it to your registry.
  repository: ringlog
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Such as [{name: registry}].
  pullSecrets: []

# The number of brokers. A pod's ordinal is its node id.
replicas: 3
# The first pods, up to this many, found the metadata quorum. Later changes also need `ringlog cluster add-voter`.
voters: 3
# Refuses an upgrade or rollback that removes a broker before its decommission is complete.
scaleDownCheck: true
# If a broker is not stable, an upgrade or rollback replaces only the pods that can stop safely. It needs a Role.
# The check also refuses a cluster below metadata level 14.
upgradeCheck:
  enabled: true
  # Helm fails if the brokers are not stable after this time. Keep it below Helm's --timeout.
  waitSeconds: 180
# Starts the brokers with --upgrade, for a cluster below metadata level 14. Stop all brokers first; there is no rollback.
raiseLevel: false

# Request one more core than shards. A CPU limit would stall all partitions of a throttled shard.
shards: 2
resources:
  requests:
    cpu: "3"
    memory: 3Gi
  limits:
    memory: 3Gi

# Kubernetes does not allow changes to these after the installation.
storage:
  # Volumes per broker. Each is a data directory.
  volumes: 1
  size: 100Gi
  # The default is the cluster's default class.
  className: ""

# Broker settings, such as `num.partitions: 6` or `ringlog.io: uring`. They are stored in a ConfigMap.
config: {}
# The brokers' variables and further volumes, in Kubernetes' syntax. Use them for secrets.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []

# The node label that is the broker's rack, such as topology.kubernetes.io/zone. Pods are spread over its values.
# It needs a ClusterRole that reads nodes.
rackLabel: ""

# The listener for clients outside Kubernetes.
outside:
  # PortForward listens on the pod's loopback. LoadBalancer and NodePort create a Service for each pod.
  type: PortForward
  # The advertised host; {id} is the node id. LoadBalancer requires it. For NodePort the default is the node's address.
  host: ""
  # LoadBalancer: the port of each Service, and the networks that may connect.
  port: 9094
  sourceRanges: []
  # NodePort and PortForward: broker N advertises this port plus N.
  firstPort: 30090
  # Of each Service; {id} is the node id.
  annotations: {}
  # Allows a Service without TLS and SASL.
  allowInsecure: false

tls:
  # TLS for clients: a Secret with tls.crt, tls.key and ca.crt.
  secret: ""
  # TLS between brokers: a Secret with ca.crt, and N.crt and N.key for each node id.
  peerSecret: ""
  # cert-manager issues the certificates whose Secrets are not named above, and the registry's.
  certManager:
    enabled: false
    # Issuers that provide ca.crt, such as {kind: ClusterIssuer, name: company}. By default the chart creates two CAs.
    issuerRef: {}
    # It must sign nothing else.
    peerIssuerRef: {}
    # Further DNS names and IP addresses by which clients reach the brokers or the registry.
    extraHosts: []

sasl:
  # SCRAM and enforced ACLs: a Secret whose key `users` has NAME=PASSWORD lines. It needs TLS between brokers.
  secret: ""
  # The super user. The hooks log in with its password from the Secret.
  admin: admin

console:
  enabled: false
  readOnly: false
  # The HTTPS URL that users open, which may have a path. It creates a Service, and needs SASL. Without it, use `kubectl port-forward`.
  url: ""
  # With a URL, set one of these: a Secret with tls.crt and tls.key, or that your proxy serves HTTPS.
  tlsSecret: ""
  behindProxy: false
  extraArgs: []
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
  podTemplate: {}

# The schema registry, on port 8081 of the Service RELEASE-registry. With SASL, it requires logins.
registry:
  enabled: false
  replicas: 2
  # The registry's own user in sasl.secret. The default is sasl.admin.
  user: ""
  # Logins need HTTPS: a Secret with tls.crt and tls.key, tls.certManager, or a proxy of yours.
  tlsSecret: ""
  behindProxy: false
  extraArgs: []
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
  podTemplate: {}

# Topics, ACLs, roles, quotas and cluster settings, which a Job applies after each install and upgrade.
declared:
  # A file of `ringlog apply`: --set-file declared.file=cluster.yaml
  file: ""
  # Or the name of a ConfigMap, whose keys that end in .yaml, .yml or .json are such files.
  configMap: ""
  # Such as [--prune=acls, --all-names]. Topics cannot be pruned: list them under `deleted_topics` in the file.
  extraArgs: []
  # How long the Job waits for all brokers before it tries anyway. Keep it below Helm's --timeout.
  waitSeconds: 180

# Only brokers reach the peer port. The lists are a NetworkPolicy's `from`; an empty one admits the pods of this namespace.
networkPolicy:
  enabled: false
  # For the Kafka port and the registry, such as [{namespaceSelector: {matchLabels: {team: shop}}}].
  clients: []
  # For metrics and health checks.
  monitoring: []

disruptionBudget:
  enabled: true
  maxUnavailable: 1

monitoring:
  # For the Prometheus operator.
  podMonitor: false
  # With enforced ACLs, the series of topics and groups need a bearer token: the key `token` of this Secret. By default the
  # chart creates RELEASE-http-token if the values enforce ACLs. Name your own under Argo CD, which would keep replacing that.
  tokenSecret: ""
  # A PrometheusRule: --set-file monitoring.rules=tools/prometheus/alerts.yml
  rules: ""
  # The labels by which your Prometheus selects both.
  labels: {}
  # A ConfigMap for Grafana's sidecar: --set-file monitoring.dashboard=tools/grafana/ringlog.json
  dashboard: ""

# A profile that allows io_uring, relative to the kubelet's seccomp directory. The default is the runtime's profile.
seccompProfile: ""
# Set the ids to null where the platform assigns them, as OpenShift does.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

oneBrokerPerNode: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
serviceAccountAnnotations: {}
# Merged into the brokers' pod template, whose main container is `ringlog`. Maps are merged, and null removes a key.
# List items with a mountPath or a name are merged by it, or appended. Other lists are replaced.
podTemplate: {}
