# docs/kubernetes.md explains these values.

image:
  # Build the image from packaging/container/Containerfile, and push it to a registry that the cluster can reach.
  repository: riverrun
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes: one, or three or more. Drain a node before you remove it.
replicas: 3
# The number of nodes, from node 0 on, that elect the controller: 3 or 5. A single node is its own only voter.
voters: 3

# A node has one shard per core of the CPU limit, and its memory budget follows the memory limit. The requests default
# to the limits.
resources:
  limits:
    cpu: 2
    memory: 2Gi

# Kubernetes does not allow changing these values of an installed release.
storage:
  size: 20Gi
  # The default is the cluster's default class.
  className: ""

# A seccomp profile that allows io_uring, as a path below the kubelet's seccomp directory. Copy
# packaging/container/seccomp.json there on every machine. If empty, pods use the runtime's default profile.
seccompProfile: ""

# More keys of docs/config.md, such as `log.retention.ms: 3d`. They override the keys that the chart sets.
config: {}
# More environment variables, in Kubernetes' format. `config` can refer to one as ${env:NAME}.
extraEnv: []

# A Secret whose key `secret` holds the cluster secret. If empty, `helm install` generates one. Set it if you render the
# chart with `helm template`, as Argo CD does.
clusterSecretName: ""

tls:
  # A Secret with tls.crt and tls.key, which turns TLS on for all clients.
  secretName: ""
  # A key of that Secret that has both the private key and the certificates in PEM, to use instead. Only such a file is
  # reloaded without a restart.
  keystore: ""
  # Whether clients need a certificate that ca.crt in that Secret trusts: none, requested or required. With
  # required, nobody can log in to the console.
  clientAuth: none

sasl:
  # A Secret whose key `users` has the first SCRAM users as name:password lines, which turns SASL on for all clients.
  secretName: ""
  mechanisms: [SCRAM-SHA-512]

# Whether an upgrade may turn off TLS, SASL or client certificates. If false, such nodes refuse to start, so that an
# upgrade that omits your values does not open the cluster.
allowWeakerSecurity: false

acls:
  enabled: false
  # The principals that ACLs do not restrict, such as User:admin.
  superUsers: []

# Topics, ACLs and quotas that a Job applies after each install and upgrade. See docs/apply.md for their keys.
apply:
  # Lists of entries, such as `topics: [{name: orders, partitions: 6, configs: {retention.ms: 30d}}]`. With prune, an
  # empty list removes all ACLs or quotas, while null leaves them alone.
  topics: null
  acls: null
  quotas: null
  # The text of a file instead, as in `--set-file apply.file=kafka.toml`.
  file: ""
  # With TLS or SASL, a Secret that has the Job's client.properties. Its files are in /etc/riverrun/client.
  secretName: ""
  # The options --prune and --reduce-retention. The Job never deletes a topic.
  prune: false
  reduceRetention: false

# The store for tiered topics. See docs/tiered-storage.md.
tieredStorage:
  # s3://bucket/prefix, which turns tiered storage on.
  url: ""
  region: ""
  # The address of an S3 service other than Amazon's.
  endpoint: ""
  # static, web-identity, container or instance. On EKS, the second and third also need serviceAccountName.
  credentialsSource: static
  # For static credentials, a Secret whose key `credentials` has one key:secret line. It is reloaded without a restart.
  secretName: ""
  # A Secret whose key `ca.crt` has the authorities for HTTPS. The default is those of the image.
  caSecretName: ""

# Access from outside Kubernetes, through one Service per node.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # Whether clients from outside may connect without a login. If false, external access needs sasl.secretName, or
  # tls.clientAuth: required.
  allowAnonymous: false
  # The client networks that a load balancer admits. If empty, it admits all. Otherwise its Service gets no node port,
  # which would admit all too. If your load balancer needs node ports, give each node a nodePort and use a firewall.
  sourceRanges: []
  # One entry per node, from node 0 on:
  #   - advertised: kafka-0.example.com:9094   # $(HOST_IP) stands for the address of the pod's machine
  #     nodePort: 30094                        # required with NodePort
  #     annotations: {}                        # for the node's Service
  nodes: []

metrics:
  # Whether metrics need no login, even with SASL, client certificates or ACLs. They name topics and groups.
  public: false
  serviceMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    interval: 15s
    labels: {}

# Whether nodes must be on different machines and spread evenly across zones: preferred or required. With
# machines: preferred, one machine can have all replicas, so use that only for a test with fewer machines than nodes.
spread:
  machines: required
  zones: preferred

update:
  # How long a ready node puts off its stop while another node is not ready.
  waitSeconds: 600
  # How long a restarted node must be ready before the next one stops, so that clients find its new address.
  # Before Kubernetes 1.34, every stop of a ready node is put off for this long instead, within waitSeconds.
  minReadySeconds: 30

clusterDomain: cluster.local
# This address accepts both IPv4 and IPv6.
bindAddress: 0.0.0.0

# An existing ServiceAccount for the pods. The default is the namespace's.
serviceAccountName: ""
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# On OpenShift, which assigns these IDs, set all three to null.
podSecurityContext:
  runAsUser: 9092
  runAsGroup: 9092
  fsGroup: 9092
