# The values of the chart, with their defaults. docs/kubernetes.md has examples.
# An upgrade restarts the pods only for a change that `brokerctl conf reload` cannot apply.

# Number of nodes. Three keep all acknowledged messages when one fails. Remove one node at a time.
replicaCount: 3

image:
  # Load the image of a release into your registry, and write its name here.
  repository: brokerd
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Replaces the name of the objects, which is the name of the release, with "-brokerd" unless it contains that.
fullnameOverride: ""

# The family of the pods' addresses: IPv4 or IPv6.
ipFamily: IPv4

cluster:
  # A Secret whose key `cluster` has the output of `brokerctl cluster keygen`. Without it, the chart generates one at the
  # first installation and keeps it. Set it for Argo CD and `helm template`, which cannot read the earlier one.
  existingSecret: ""

# MQTT users. Each has a `password`, or a `passwordHash` as `brokerctl passwd` writes it. `brokerctl users add` adds more.
users: {}
#   ann: { password: "..." }

# Access rules, as in config/acl.conf.example. Clients can do only what a rule allows.
acl: []
#   - allow user ann all sensors/#

# The sections [bridges.NAME] and [rules.NAME] of the configuration.
bridges: {}
#   cloud: { address: "mqtts://hub.example.com", topic: ["sensors/# out"], remote_clientid: plant7 }
rules: {}

# Any other key of config/brokerd.toml. These values override those of the chart.
config: {}
#   mqtt: { max_inflight: 200 }

# Secrets with files for the configuration, such as the password of a bridge. Each is mounted at /etc/brokerd-secrets/NAME.
extraSecrets: []

# The listeners of the clients. `config.listeners.KIND.default` has their further keys.
listeners:
  tcp: { enabled: true, port: 1883 }
  tls: { enabled: false, port: 8883 }
  ws: { enabled: false, port: 8083 }
  wss: { enabled: false, port: 8084 }

# The certificate of the listeners tls and wss. The nodes load a renewed one without a restart.
tls:
  # A Secret of the type kubernetes.io/tls.
  existingSecret: ""
  # Or let cert-manager issue it.
  certManager:
    issuerRef: {}
    #   { kind: ClusterIssuer, name: letsencrypt }
    dnsNames: []

# The service NAME-mqtt, for clients. It leaves out nodes that start, drain or are overloaded.
service:
  # LoadBalancer reaches clients outside the cluster. Enable TLS first, and disable the listener tcp.
  type: ClusterIP
  annotations: {}
  # Local keeps the addresses of the clients.
  externalTrafficPolicy: ""
  loadBalancerSourceRanges: []

# The dashboard and the HTTP API. Without the service, only `kubectl port-forward` reaches them.
dashboard:
  service:
    # Adds the service NAME-dashboard. It is not encrypted, so put an ingress with TLS in front of it.
    enabled: false
  # The host names that browsers use.
  hosts: []

# The volume of each node. Kubernetes does not allow changing these after the installation.
persistence:
  size: 10Gi
  # Default: that of the Kubernetes cluster.
  storageClass: ""

# Size the memory for your clients: brokerd keeps to four fifths of the limit. A limit on CPU would only delay messages.
# Change the request with the limit, because Kubernetes refuses a request above it.
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }

# The time in which a stopping node moves its clients to the others. While sessions still move, it gets up to an hour more.
drainSeconds: 60

# Lets `kubectl drain` take one node at a time.
podDisruptionBudget:
  enabled: true

# How strictly the pods are spread over zones and machines. ScheduleAnyway lets a trial start on one machine. Use
# DoNotSchedule in production. It needs the label topology.kubernetes.io/zone on every machine.
spread: ScheduleAnyway

nodeSelector: {}
tolerations: []
# It is merged with a podAntiAffinity that prefers a machine for each pod.
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# The user of the image. Its group owns the volume and the secrets. On OpenShift, set the three numbers to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

# Objects for the Prometheus Operator.
metrics:
  serviceMonitor:
    enabled: false
    interval: 30s
  # The rules of config/prometheus/alerts.yaml. They need the ServiceMonitor.
  alerts:
    enabled: false
  # The labels by which your Prometheus selects both, such as `release: kube-prometheus-stack`.
  labels: {}

# A CronJob that writes `brokerctl data export` to a volume of its own. It may run commands in the nodes' pods.
backup:
  enabled: false
  schedule: "15 3 * * *"
  # Number of archives to keep.
  keep: 14
  # An image with sh and kubectl, because that of brokerd has no shell.
  image: alpine/kubectl:1.34.1
  # Without it, the chart creates the claim NAME-backup.
  existingClaim: ""
  size: 20Gi
  storageClass: ""
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 256Mi }
