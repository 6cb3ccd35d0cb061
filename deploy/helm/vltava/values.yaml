# docs/operate/kubernetes.md explains how to install, scale and upgrade.
# docs/operate/bitnami-chart.md translates the values of Bitnami's Kafka chart.

# As a dependency, the chart also takes `enabled` for its `condition`, and global.compatibility.openshift.adaptSecurityContext.

# Whether imageRegistry, imagePullSecrets, and storageClass or defaultStorageClass under `global` apply.
# By default they do only with a name override or `enabled`.
# useGlobal: true

# Resources are named <release>-<nameOverride>, or <fullnameOverride>. A new name starts a new, empty cluster.
nameOverride: ""
fullnameOverride: ""
# Labels for all resources and pods.
commonLabels: {}

image:
  registry: ""
  repository: vltava
  tag: latest
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with registry credentials.
  pullSecrets: []

# The number of brokers. The balancer fills new ones. An upgrade that lowers it drains the highest ordinals first, or fails.
replicas: 3
# How many of the first pods vote in the metadata quorum: 1, 3 or 5. An upgrade cannot change it.
voters: 3

scaling:
  # The Jobs that drain and unregister brokers around a scale-in. They need an image of 0.1.3 or later.
  hooks: true
  # For the Jobs' pods, such as what a NetworkPolicy or a service mesh needs.
  podLabels: {}
  podAnnotations: {}

rack:
  # Sets broker.rack from a label of each pod's node. Needs an image of 0.1.3 or later.
  fromNode: false
  nodeLabel: topology.kubernetes.io/zone
  # Creates the ClusterRole that allows `get` on nodes, and binds it to the brokers' ServiceAccount.
  createRole: true
  # Consumers that set client.rack read from a replica in their own zone. Needs fromNode.
  followerFetching: false

# An upgrade that would stop a running broker while another is unready is refused, unless it creates this revision of the release.
allowUnreadyAtRevision: 0

# The volume of each broker. An upgrade alone cannot change a size or a class; the manual explains how to grow the volumes.
storage:
  size: 20Gi
  # Empty selects the class that useGlobal gives, or else the cluster's default class.
  className: ""
  # A second volume for each broker's journal, such as 1Gi, or 6Gi for thousands of active partitions.
  # Only for a new installation.
  journalSize: ""
  journalClassName: ""
  # Deletes the claims, and so all data, with the StatefulSet, as by `helm uninstall`. A scale-in still keeps its claims.
  deleteClaims: false

persistence:
  # Without it, a pod's data is deleted with the pod. Only for data that you can lose.
  enabled: true
  # The claim of a single broker, instead of a new one.
  existingClaim: ""

# Broker settings by their Kafka names, such as `log.retention.hours: 48`.
config: {}

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns on TLS for clients and mutual TLS between nodes.
  secretName: ""
  # An entry of that Secret with both key and certificate, such as cert-manager's tls-combined.pem, to use in
  # place of tls.key and tls.crt.
  combinedKey: ""
  # That certificate's subject, as `openssl x509 -noout -subject -nameopt RFC2253` prints it, such as CN=vltava,O=Example.
  # It becomes a super user on every listener, so no clientCaSecretName may issue it. With ACLs, the Jobs need it
  # unless an Internal listener has SCRAM. If `config` sets super.users, list it there too.
  subject: ""

sasl:
  # A Secret with the username and password of the first user, who is the super user. It turns on SCRAM logins and
  # ACLs. Without TLS it also needs the entry controller-password, with which nodes log in to each other.
  # No value may contain a double quote, nor the username a semicolon.
  secretName: ""
  # ACLs for all listeners, also for logins by certificate. By default true if secretName is set.
  # Without them, every client of every listener may do everything.
  # acls: true

# The listeners for clients. The default is one, named internal, on port 9092. Only name and port are required.
# An upgrade cannot give a running port another name. Add a listener on a new port, move the clients, and then remove the old one.
# The Jobs need an Internal listener without tlsSecretName. They take the first with SCRAM-SHA-512, or else, without ACLs, the
# first without a login, or else the first that accepts the brokers' certificate. The console and the workers cannot use the last.
# listeners:
#   - name: apps
#     port: 9092
#     # By default true if there is a certificate.
#     tls: true
#     # A Secret with tls.crt and tls.key, which this listener presents instead of those in tls.secretName.
#     tlsSecretName: ""
#     # none, sasl or certificate. By default sasl if sasl.secretName is set. Without that, only an Internal listener has a default.
#     authentication: sasl
#     # sasl: by default both SCRAM mechanisms. PLAIN and OAUTHBEARER take their settings from `config`.
#     saslMechanisms: []
#     # certificate: a Secret whose ca.crt issues the clients' certificates. By default tls.secretName.
#     clientCaSecretName: ""
#     # With clientCaSecretName: also accepts every certificate from the ca.crt of tls.secretName, such as that of the Jobs.
#     trustBrokerCa: false
#     # Internal, NodePort, LoadBalancer or Ingress. NodePort and LoadBalancer take the values that `external` explains.
#     type: Internal
#     # NodePort: each broker's port, instead of those that follow nodePort. A change to a list restarts the brokers.
#     brokerNodePorts: []
#     # NodePort or Ingress: the name that each broker advertises, instead of host or domain.
#     brokerHosts: []
#     # Not Internal: the port that each broker advertises, if something forwards it. A LoadBalancer then needs domain or a list.
#     advertisedPorts: []
#     # Ingress: a broker advertises <pod>.<domain>:443, and clients bootstrap at <name>.<domain> or bootstrapHost.
#     domain: ""
#     # With loadBalancerNames, it adds a load balancer for bootstrapping, at which you point this name.
#     bootstrapHost: ""
#     # LoadBalancer or Ingress: its class.
#     className: ""
#     # For the Services, or for the Ingresses.
#     annotations: {}

# The port on which nodes reach each other. An upgrade cannot change it.
controllerPort: 9093

# Adds a listener named external on port 9094, with one Service for bootstrapping and one for each broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # Required unless sasl.secretName is set: certificate, or none, which admits everyone who can connect.
  # authentication: sasl
  # NodePort: clients bootstrap at this port. Broker N has the port nodePort + 1 + N.
  nodePort: 30092
  # NodePort: the name or IPv4 address that brokers advertise. Empty means the address of each pod's node.
  host: ""
  # LoadBalancer: a broker advertises <pod>.<domain>:9094. Point each name at that broker's load balancer.
  # Without domain or the next two lists, it asks the Kubernetes API for its address, which needs an image of 0.1.6 or later.
  domain: ""
  # LoadBalancer, instead of domain: the IPv4 address that each broker's Service requests, and that the broker advertises.
  # A change restarts the brokers, so list spare addresses for scaling.
  loadBalancerIPs: []
  # LoadBalancer, instead of domain: the name or address that each broker advertises, without requesting it.
  loadBalancerNames: []
  # LoadBalancer: annotations for each broker's Service.
  loadBalancerAnnotations: []
  loadBalancerSourceRanges: []
  annotations: {}

console:
  # Without SASL, everyone who reaches the console can read, write and delete everything.
  enabled: false
  # Further names under which browsers open it, such as that of an Ingress.
  hosts: []

schemaRegistry:
  # Port 8081 of the bootstrap Service, with the TLS, logins and ACLs of the brokers. Needs an image of 0.1.2 or later.
  enabled: true

# Distributed Connect workers, with their REST API at port 8083 of the Service <name>-connect. Needs an image of 0.1.3 or later.
connect:
  enabled: false
  replicas: 2
  # Worker settings by their Kafka names, such as `exactly.once.source.support: enabled`.
  config: {}
  # A Secret for connectors, which name its entries as ${secret:/etc/vltava/connect:KEY}.
  secretName: ""
  # A Secret whose entry `users` has user=password lines. It turns on the REST API's login, which SASL requires.
  usersSecretName: ""
  # With SASL: a Secret with the username and password of the workers' SCRAM-SHA-512 user.
  saslSecretName: ""
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
  podAnnotations: {}
  podLabels: {}

# See docs/operate/buckets.md. Needs an image of 0.1.2 or later, and of 0.1.3 or later for gs:// and az://.
tieredStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. It lets topics set remote.storage.enable=true.
  url: ""
  # The URL of a server other than the cloud's public one.
  endpoint: ""
  region: us-east-1
  # The storage account of an az:// URL.
  azureAccount: ""
  # A Secret with accessKeyId and secretAccessKey (s3), serviceAccountKey (gs) or accountKey (az).
  # New keys need `kubectl rollout restart`.
  secretName: ""
  # Uses the cloud identity of serviceAccountName, or of the node, instead of a Secret.
  instanceCredentials: false

# A Job that runs `vltava apply` after each installation and upgrade. Needs an image of 0.1.5 or later.
provisioning:
  enabled: false
  # The file of docs/operate/apply.md, as values or as text: --set-file provisioning.file=cluster.yaml
  # As values, numbers above 2^53 need quotes.
  # file:
  #   topics: [{name: orders, partitions: 6}]
  # Allows that page's destructive steps, such as shortening retention.
  allowDestructive: false
  # Where the file's passwords come from. These work like the brokers' values of the same names.
  extraEnvVars: []
  extraEnvVarsCM: ""
  extraEnvVarsSecret: ""
  extraVolumes: []
  extraVolumeMounts: []
  podLabels: {}
  podAnnotations: {}

# Resources for the Prometheus Operator, which selects them by `labels`. An empty namespace means the release's.
metrics:
  # With ACLs, the series that name topics or groups need a token: the entry `token` of this Secret, which a ServiceMonitor
  # also needs in its own namespace. By default the chart generates <name>-metrics for the ServiceMonitor.
  tokenSecretName: ""
  serviceMonitor:
    enabled: false
    namespace: ""
    labels: {}
    interval: ""
    scrapeTimeout: ""
    relabelings: []
    metricRelabelings: []
  # Vltava's alerts, for this cluster. It needs the ServiceMonitor.
  prometheusRule:
    enabled: false
    namespace: ""
    labels: {}

networkPolicy:
  # Only brokers may then connect to controllerPort.
  enabled: false
  # If false, clients must be pods of this namespace with the label <name>-client: "true", or match the labels below.
  allowExternal: true
  ingressPodMatchLabels: {}
  # Labels of other namespaces, and of the clients in them.
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  # With the console and allowExternal=false, admit Prometheus to port 9644 here.
  extraIngress: []
  # If false, pods reach only DNS and each other. Add rules for an object store, connectors, and the API server
  # that rack.fromNode and the discovery of load balancers ask.
  allowExternalEgress: true
  extraEgress: []

# An existing ServiceAccount for the brokers. They get no token for the Kubernetes API.
serviceAccountName: ""

resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 2Gi

# For every pod and container. Each field replaces that of the default, null removes it, and `enabled: false` removes all.
# The default is the Pod Security Standard `restricted`, a read-only root, and the user and groups 1000, or on OpenShift none.
podSecurityContext: {}
containerSecurityContext: {}

# For the brokers. These, commonLabels and existingClaim may contain templates, such as {{ .Release.Name }}.
extraEnvVars: []
# The names of a ConfigMap and a Secret whose entries become variables.
extraEnvVarsCM: ""
extraEnvVarsSecret: ""
extraVolumes: []
extraVolumeMounts: []

priorityClassName: ""
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a different node for each broker.
affinity: {}
# Replaces the default, which prefers an even spread over zones.
topologySpreadConstraints: []
clusterDomain: cluster.local
