# The setups of public Strimzi `Kafka` resources, each written anew as the chart's values and named after its GitHub repository.
# The first ten are from files named kafka/kafka-cluster.yaml, taken at even steps from an alphabetical list of such
# repositories. The others are from files named strimzi/kafka.yaml.
# `vltava serve --check` must print `settings`.
#
# Strimzi issues its own certificates, while the chart takes a Secret. ZooKeeper, the JVM, the exporters and the operators for
# topics and users need no values. `differs` says what else the values do not express.

1103461933/flight-reservations-lab:
  ours:
    replicas: 1
    voters: 1
    tls: &certificate {secretName: tls}
    controllerPort: 9090
    listeners: &plain_and_tls
      - &plain {name: plain, port: 9092, tls: false}
      - {name: tls, port: 9093}
    config: &one_replica {offsets.topic.replication.factor: 1, transaction.state.log.replication.factor: 1,
                          transaction.state.log.min.isr: 1}
  settings: ["PLAIN:PLAINTEXT,TLS:SSL,CONTROLLER:SSL"]

HenokBerhanu/DREAM_1.3:
  ours:
    persistence: {enabled: false}
    listeners:
      - *plain
      - {name: external, port: 9094, type: NodePort, nodePort: 30094, authentication: none}
  settings: ["EXTERNAL://192.0.2.1:30095"]

carlesarnal/debezium-ocp-etc-demo:
  ours:
    commonLabels: {app.kubernetes.io/part-of: cloud}
    persistence: {enabled: false}
    tls: *certificate
    controllerPort: 9090
    listeners: *plain_and_tls
  settings: [min.insync.replicas=2, "TLS://:9093"]

dthackray/hetzner-lab:
  ours:
    storage: {size: 20Gi}
    resources: {requests: {cpu: 500m, memory: 1Gi}, limits: {cpu: 1, memory: 2Gi}}
    tls: *certificate
    controllerPort: 9090
    listeners: *plain_and_tls
    config: {log.retention.hours: 168, log.retention.bytes: 10737418240}
  settings: [log.retention.bytes=10737418240]

henrypham67/cdc:
  ours:
    replicas: 1
    voters: 1
    storage: {size: 10Gi}
    tls: *certificate
    controllerPort: 9090
    listeners: *plain_and_tls
    config: *one_replica
  settings: [default.replication.factor=1]

kimzey/poc-kafka-auto-create-topic:
  ours:
    storage: {size: 100Gi}
    resources: {requests: {cpu: 2, memory: 4Gi}, limits: {cpu: 4, memory: 6Gi}}
    tls: *certificate
    controllerPort: 9090
    listeners:
      - *plain
      - {name: tls, port: 9093}
      - {name: external, port: 9094, tls: false, type: NodePort, nodePort: 30092, brokerNodePorts: [30101, 30102, 30103],
         authentication: none}
    config: {auto.create.topics.enable: false, log.segment.bytes: 1073741824, log.retention.check.interval.ms: 300000,
             socket.request.max.bytes: 104857600, connections.max.idle.ms: 600000}
  settings: ["EXTERNAL://192.0.2.1:30101", "EXTERNAL:PLAINTEXT"]

maryamfaizan53/phase-4:
  ours:
    replicas: 1
    voters: 1
    storage: {size: 10Gi}
    listeners: [*plain]
    config: *one_replica
  settings: ["PLAIN:PLAINTEXT,CONTROLLER:PLAINTEXT"]

patrickamsler/kafka-devops-exercise:
  ours:
    storage: {size: 20Gi, className: gp3, deleteClaims: true}
    tls: &super_user {secretName: tls, subject: CN=chart}
    sasl: {acls: true}
    controllerPort: 9090
    listeners: &plain_and_mutual
      - *plain
      - &mutual {name: tls, port: 9093, authentication: certificate, clientCaSecretName: clients, trustBrokerCa: true}
    config: {allow.everyone.if.no.acl.found: true}
  settings: [StandardAuthorizer, "PLAIN:PLAINTEXT,TLS:SSL,CONTROLLER:SSL"]

sagarshrestha24/argo-cd:
  ours:
    storage: {size: 100Gi}
    tls: *certificate
    controllerPort: 9090
    listeners:
      - *plain
      - *mutual
      - &ingress
        {name: external, port: 9094, authentication: certificate, clientCaSecretName: clients, type: Ingress,
         bootstrapHost: bootstrap.example.com, brokerHosts: [b0.example.com, b1.example.com, b2.example.com]}
  settings: ["EXTERNAL://b0.example.com:443"]

tigonguyen/tsa-grab-zero-trust:
  differs: It has ACLs and no listener with a login, so the Jobs need one more, in place of Strimzi's hidden one on port 9091.
  ours:
    storage: {size: 1Gi}
    tls: *super_user
    sasl: {acls: true}
    controllerPort: 9090
    listeners:
      - *plain
      - {name: tls, port: 9093}
      - {name: admin, port: 9091, authentication: certificate}
  settings: [StandardAuthorizer, inter.broker.listener.name=ADMIN]

DAXGRID/open-ftth-development-setup:
  ours:
    storage: {size: 10Gi}
    tls: *certificate
    controllerPort: 9090
    listeners: *plain_and_tls
    config: {transaction.state.log.min.isr: 3}
  settings: [transaction.state.log.min.isr=3]

rafaeldomi/kube-templates:
  ours:
    replicas: 1
    voters: 1
    persistence: {enabled: false}
    tls: *certificate
    controllerPort: 9090
    listeners: *plain_and_tls
    config: *one_replica
  settings: [min.insync.replicas=1]

GoogleCloudPlatform/kafka-private-service-connect:
  ours:
    replicas: 1
    voters: 1
    persistence: {enabled: false}
    tls: *certificate
    controllerPort: 9090
    listeners:
      - {name: plain, port: 9092, tls: false, type: LoadBalancer, loadBalancerNames: [b0.example.com], authentication: none,
         bootstrapHost: bootstrap.example.com, annotations: {networking.gke.io/load-balancer-type: Internal}}
      - {name: tls, port: 9093}
    config: *one_replica
  settings: ["PLAIN://b0.example.com:9092"]

alpersogukpinar/strimzi-tls-test:
  ours:
    storage: {size: 100Gi}
    tls: *super_user
    sasl: {acls: true}
    controllerPort: 9090
    listeners: [*mutual, *ingress]
  settings: [StandardAuthorizer, "TLS:SSL,EXTERNAL:SSL,CONTROLLER:SSL"]

marcoklaassen/flink-demo:
  ours:
    persistence: {enabled: false}
    tls: *super_user
    sasl: {acls: true}
    controllerPort: 9090
    listeners: *plain_and_mutual
  settings: [StandardAuthorizer, inter.broker.listener.name=TLS]
