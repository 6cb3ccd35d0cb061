# The setups of public values files for Bitnami's Kafka chart, each written anew and named after its GitHub repository.
# `bitnami` has the kinds of values that the file sets, and `ours` the translation. It must render `resources`, and
# `vltava serve --check` must print `settings`.

mojaloop/iac-aws-platform:
  bitnami:
    global: {storageClass: ssd}
    fullnameOverride: payments
    listeners: []
    persistence: {enabled: true, existingClaim: "", size: 5Gi, accessModes: [ReadWriteOnce]}
    zookeeper: {enabled: true}
  ours:
    global: {storageClass: ssd}
    fullnameOverride: payments
    replicas: 1
    voters: 1
    persistence: {enabled: true, existingClaim: ""}
    storage: {size: 5Gi}
  resources: [Service/payments, StatefulSet/payments]

# Its dedicated controllers become voters among the brokers.
Async-And-Furious/repo-k8s-infra:
  bitnami:
    fullnameOverride: kafka
    controller: {replicaCount: 3, heapOpts: -Xmx300m}
    broker: {replicaCount: 3, persistence: {storageClass: block}, resources: {}}
    listeners: {client: {protocol: SASL_PLAINTEXT}}
    sasl: {existingSecret: logins, client: {users: [shop]}}
    provisioning: {enabled: true, topics: [{name: orders, partitions: 4}]}
  ours:
    fullnameOverride: kafka
    storage: {className: block}
    resources: {limits: {cpu: 500m, memory: 1Gi}}
    sasl: {secretName: admin}
    extraEnvVars: [{name: KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE, value: "false"}]
    provisioning:
      enabled: true
      extraEnvVarsSecret: passwords
      file: {topics: [{name: orders, partitions: 4}]}
  resources: [Job/kafka-provisioning]
  settings: [auto.create.topics.enable=false, "INTERNAL:SASL_PLAINTEXT"]

DevDeNiro/k3d-stack:
  bitnami:
    image: {registry: docker.io, repository: bitnami/kafka}
    serviceAccount: {create: true}
    replicaCount: 1
    kraft: {enabled: true}
    logRetentionBytes: 2000000000
    extraConfig: num.partitions=4
  ours:
    image: {registry: registry.example}
    replicas: 1
    voters: 1
    config: {log.retention.hours: 36, log.retention.bytes: 2000000000, num.partitions: 4, delete.topic.enable: true}
  settings: [log.retention.bytes=2000000000, num.partitions=4]

smk692/local-gitops:
  bitnami:
    global: {security: {allowInsecureImages: true}}
    controller: {replicaCount: 1, extraEnvVars: [], extraConfig: offsets.topic.replication.factor=1}
    service: {type: ClusterIP}
    metrics: {kafka: {enabled: true}}
    auth: {clientProtocol: plaintext}
  ours:
    global: {security: {allowInsecureImages: true}}
    replicas: 1
    voters: 1
    storage: {className: local-path, size: 12Gi}
    extraEnvVars:
      - {name: KAFKA_CFG_NUM_PARTITIONS, value: "2"}
      - {name: KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "1"}
    podSecurityContext: {enabled: true, fsGroup: 1001}
    containerSecurityContext: {enabled: true, runAsUser: 1001, runAsNonRoot: true}
  settings: [num.partitions=2]

IRIO-ORG/Trading-System:
  bitnami:
    controller: {replicaCount: 3, resources: {requests: {cpu: 150m}}}
    podAntiAffinityPreset: soft
    allowPlaintextListener: true
    persistence: {enabled: true, size: 12Gi}
  ours:
    resources: {requests: {cpu: 150m, memory: 700Mi}, limits: {memory: 1Gi}}
    persistence: {enabled: true}
    storage: {size: 12Gi}
  settings: [default.replication.factor=3, "INTERNAL:PLAINTEXT"]

hadonas/aks-demo:
  bitnami:
    replicaCount: 1
    persistence: {enabled: false}
    namespaceOverride: course
  ours:
    replicas: 1
    voters: 1
    persistence: {enabled: false}
    resources: {limits: {memory: 512Mi}}
  settings: [default.replication.factor=1]

# Its script, which stops Istio's proxy, becomes an annotation that makes the proxy a native sidecar.
cyse7125-su24-team13/infra-aws:
  bitnami:
    provisioning: {postScript: stop-the-proxy}
    metrics: {jmx: {enabled: true}, serviceMonitor: {enabled: true}}
  ours:
    provisioning: {podAnnotations: {sidecar.istio.io/nativeSidecar: "true"}}
    metrics:
      serviceMonitor: {enabled: true, namespace: observability, interval: 20s, scrapeTimeout: 5s, labels: {release: stack}}
  resources: [ServiceMonitor/vltava]

dls-controls/dls-kafka:
  bitnami:
    replicaCount: 3
    serviceAccount: {create: false, name: default}
    externalAccess: {enabled: true, service: {type: NodePort, nodePorts: [30201, 30202, 30203], useHostIPs: true}}
    persistence: {enabled: false}
    maxMessageBytes: _50000000
  ours:
    serviceAccountName: default
    external: {enabled: true, authentication: none, nodePort: 30200}
    persistence: {enabled: false}
    config: {log.retention.hours: 6, message.max.bytes: 50000000}
    tolerations: [{key: dedicated, value: kafka, effect: NoSchedule}]
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a, b, c]}]}]
  settings: ["EXTERNAL://192.0.2.1:30201", message.max.bytes=50000000]

martinippo01/taskmanager2000-cluster-config:
  bitnami:
    service: {ports: {client: 9092}}
    listeners: {client: {protocol: SASL_PLAINTEXT}}
    sasl: {client: {users: [tasks], passwords: [change-me]}}
  ours:
    sasl: {secretName: admin}
  settings: ["CONTROLLER:SASL_PLAINTEXT"]

# Its three brokers name one claim. Here they use claims that are named after them.
leobip/metrics-libs:
  bitnami:
    replicaCount: 3
    persistence: {enabled: true, existingClaim: shared}
    externalAccess: {enabled: true, controller: {service: {type: NodePort, externalIPs: [192.0.2.7]}}}
  ours:
    external: {enabled: true, authentication: none, host: 192.0.2.7, nodePort: 30091}
  settings: ["EXTERNAL://192.0.2.7:30092"]

# This one passes its values with --set.
mrefky/kafka-longhorn:
  bitnami:
    deleteTopicEnable: true
    externalAccess: {enabled: true, service: {type: LoadBalancer, loadBalancerIPs: [192.0.2.21, 192.0.2.22, 192.0.2.23]}}
  ours:
    global: {storageClass: longhorn}
    useGlobal: true
    storage: {size: 2Gi}
    external: {enabled: true, authentication: none, type: LoadBalancer, loadBalancerIPs: [192.0.2.21, 192.0.2.22, 192.0.2.23]}
  resources: [Service/vltava-2-external]
  settings: ["EXTERNAL://192.0.2.21:9094"]
