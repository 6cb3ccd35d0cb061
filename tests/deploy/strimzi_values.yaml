# The setups of public Strimzi `Kafka` resources, each written anew as the chart's values and named after its GitHub repository.
# All are from files named kafka/kafka-cluster.yaml, taken at even steps from an alphabetical list of such repositories.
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
      - {name: external, port: 9094, type: NodePort, nodePort: 30094}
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
      - {name: external, port: 9094, tls: false, type: NodePort, nodePort: 30092, brokerNodePorts: [30101, 30102, 30103]}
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
  differs: Strimzi deletes this cluster's claims with it, and the chart always keeps them.
  ours:
    storage: {size: 20Gi, className: gp3}
    tls: *certificate
    sasl: {secretName: admin}
    controllerPort: 9090
    listeners:
      - &anonymous {name: plain, port: 9092, tls: false, authentication: none}
      - &mutual {name: tls, port: 9093, authentication: certificate, clientCaSecretName: clients}
      # In place of the listener on which Strimzi's operators act as super users.
      - &admin {name: admin, port: 9091}
    config: {allow.everyone.if.no.acl.found: true}
  settings: [StandardAuthorizer, "PLAIN:PLAINTEXT,TLS:SSL,ADMIN:SASL_SSL"]

sagarshrestha24/argo-cd:
  ours:
    storage: {size: 100Gi}
    tls: *certificate
    controllerPort: 9090
    listeners:
      - *plain
      - *mutual
      - {name: external, port: 9094, authentication: certificate, clientCaSecretName: clients, type: Ingress,
         bootstrapHost: bootstrap.example.com, brokerHosts: [b0.example.com, b1.example.com, b2.example.com]}
  settings: ["EXTERNAL://b0.example.com:443"]

tigonguyen/tsa-grab-zero-trust:
  ours:
    storage: {size: 1Gi}
    tls: *certificate
    sasl: {secretName: admin}
    controllerPort: 9090
    listeners:
      - *anonymous
      - {name: tls, port: 9093, authentication: none}
      - *admin
  settings: [StandardAuthorizer, inter.broker.listener.name=ADMIN]
