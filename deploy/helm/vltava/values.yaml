# docs/operate/kubernetes.md explains how to install, scale and upgrade.

image:
  repository: vltava
  tag: latest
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

# An upgrade that would stop a running broker while another is unready is refused, unless it creates this revision of the release.
allowUnreadyAtRevision: 0

# The volume of each broker. An upgrade cannot change these.
storage:
  size: 20Gi
  # Empty selects the cluster's default class.
  className: ""
  # A second volume for each broker's journal, such as 1Gi, or 6Gi for thousands of active partitions.
  # Only for a new installation.
  journalSize: ""
  journalClassName: ""

# Broker settings by their Kafka names, such as `log.retention.hours: 48`.
config: {}

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns on TLS for clients and mutual TLS between nodes.
  secretName: ""
  # An entry of that Secret with both key and certificate, such as cert-manager's tls-combined.pem. Brokers reload it
  # when it changes. Without one, a renewed certificate needs `kubectl rollout restart`.
  combinedKey: ""

sasl:
  # A Secret with the username and password of the first user, who is the super user. It turns on SCRAM logins and
  # ACLs, and needs TLS. Neither value may contain a double quote, nor the username a semicolon.
  secretName: ""

# Access from outside the cluster, with one Service for bootstrapping and one for each broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # NodePort: clients bootstrap at this port. Broker N has the port nodePort + 1 + N.
  nodePort: 30092
  # NodePort: the name or IPv4 address that brokers advertise. Empty means the address of each pod's node.
  host: ""
  # LoadBalancer: a broker advertises <pod>.<domain>:9094. Point each name at that broker's load balancer.
  domain: ""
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

# An existing ServiceAccount for the brokers. They get no token for the Kubernetes API.
serviceAccountName: ""

resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 2Gi

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a different node for each broker.
affinity: {}
clusterDomain: cluster.local
