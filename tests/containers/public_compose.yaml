# The setups of public compose files with KRaft and a data volume, each written anew and named after its GitHub repository.
# They are the first eleven such files among those of a search for the name docker-compose.kafka.yml.
#
# `settings` become variables in the image's style, beside the node's id, its roles and the controller listener's name.
# `{n}` is the node's id. `release` is the Apache Kafka in the image, and `refused` what the check must find.
# `options` are further keys of the service. `health` is its health check, which must pass after the switch.

100-hours-a-week/3-team-Tasteam-be:
  image: confluentinc/cp-kafka:7.6.1
  release: 3.6.1
  volume: /var/lib/kafka/data
  options: {container_name: vltava-test-kafka}
  health: kafka-topics --bootstrap-server localhost:9092 --list
  variables: {CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk, KAFKA_JMX_PORT: 9101, KAFKA_JMX_HOSTNAME: kafka}
  settings:
    <<: &single
      controller.quorum.voters: 1@kafka:9093
      offsets.topic.replication.factor: 1
      transaction.state.log.replication.factor: 1
      transaction.state.log.min.isr: 1
    listeners: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093,PLAINTEXT_HOST://0.0.0.0:29092
    advertised.listeners: PLAINTEXT://kafka:9092,PLAINTEXT_HOST://localhost:29092
    listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
    inter.broker.listener.name: PLAINTEXT
    group.initial.rebalance.delay.ms: 0

100-hours-a-week/KTB4-2nd-BE:
  image: apache/kafka:3.9.1
  release: 3.9.1
  volume: /var/lib/kafka/data
  health: /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --list
  variables: {CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk}
  settings:
    <<: *single
    listeners: HOST://:9092,INTERNAL://:19092,CONTROLLER://:9093
    advertised.listeners: HOST://localhost:9092,INTERNAL://kafka:19092
    listener.security.protocol.map: HOST:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
    inter.broker.listener.name: INTERNAL
    auto.create.topics.enable: "false"
    log.dirs: /var/lib/kafka/data

1HEMi/ex-L0:
  image: bitnami/kafka:3.7
  release: 3.7.1
  volume: /bitnami/kafka
  health: kafka-topics.sh --bootstrap-server localhost:9092 --list
  variables: {KAFKA_ENABLE_KRAFT: "yes", ALLOW_PLAINTEXT_LISTENER: "yes"}
  settings:
    controller.quorum.voters: 1@kafka:9093
    listeners: PLAINTEXT://:9092,CONTROLLER://:9093
    advertised.listeners: PLAINTEXT://localhost:9092
    listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    inter.broker.listener.name: PLAINTEXT
    auto.create.topics.enable: "false"
  refused: [belongs to user 1001]

1KINGO1/car-rental-service:
  image: apache/kafka:4.1.0
  release: 4.1.0
  volume: /var/lib/kafka/data
  variables: {CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk}
  settings:
    <<: *single
    listeners: INTERNAL://:19092,EXTERNAL://:9092,CONTROLLER://:9093
    advertised.listeners: INTERNAL://kafka:19092,EXTERNAL://localhost:9092
    listener.security.protocol.map: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
    inter.broker.listener.name: INTERNAL
    auto.create.topics.enable: "false"
    log.dirs: /var/lib/kafka/data

5-BaeChuKimParkJo/node-service:
  image: bitnami/kafka:3.7.0
  release: 3.7.0
  nodes: {kafka0: 0, kafka1: 1, kafka2: 2}
  volume: /bitnami/kafka
  options: {restart: unless-stopped}
  health: kafka-topics.sh --bootstrap-server localhost:9092 --list
  variables: {KAFKA_ENABLE_KRAFT: "yes", KAFKA_KRAFT_CLUSTER_ID: HsDBs9l6UUmQq7Y5E6bNlw}
  settings:
    broker.id: "{n}"
    controller.quorum.voters: 0@kafka0:9093,1@kafka1:9093,2@kafka2:9093
    listeners: PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:10000
    advertised.listeners: PLAINTEXT://kafka{n}:9092,EXTERNAL://localhost:1000{n}
    listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT
    offsets.topic.replication.factor: 2
    transaction.state.log.replication.factor: 2
    transaction.state.log.min.isr: 2
  refused: [belongs to user 1001]

7on9/ftn-repo:
  image: confluentinc/cp-kafka:7.9.0
  release: 3.9.1 # Apache's 3.9.0 refuses a controller listener on 0.0.0.0.
  nodes: {kafka-1: 1, kafka-2: 2, kafka-3: 3}
  volume: /var/lib/kafka/data
  variables: {CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk, KAFKA_KRAFT_MODE: "true"}
  settings:
    controller.quorum.voters: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
    listeners: PLAINTEXT://0.0.0.0:919{n},CONTROLLER://0.0.0.0:9093
    advertised.listeners: PLAINTEXT://kafka-{n}:919{n}
    listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    inter.broker.listener.name: PLAINTEXT
    log.dirs: /var/lib/kafka/data
    offsets.topic.replication.factor: 3
    log.retention.hours: 168
    group.initial.rebalance.delay.ms: 0

ASM-MSG/BE:
  image: apache/kafka:3.9.1
  release: 3.9.1
  volume: /var/lib/kafka/data
  options: {restart: unless-stopped, mem_limit: 512m}
  variables: {KAFKA_HEAP_OPTS: -Xmx256m}
  settings:
    controller.quorum.voters: 1@localhost:9093
    listeners: PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093
    advertised.listeners: PLAINTEXT://localhost:9092
    offsets.topic.replication.factor: 1
    log.dirs: /var/lib/kafka/data

Aashritha-2005/DeliveryPulse-Last-Mile-Logistics-Data-Platform:
  image: apache/kafka:4.3.1
  release: 4.3.1
  volume: /var/lib/kafka/data
  options: {mem_limit: 1g, cap_drop: [ALL], security_opt: ["no-new-privileges:true"]}
  health: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:19092
  variables: {CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ}
  settings:
    <<: *single
    listeners: INTERNAL://:19092,CONTROLLER://:9093,HOST://:9092
    advertised.listeners: INTERNAL://kafka:19092,HOST://127.0.0.1:29092
    listener.security.protocol.map: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
    inter.broker.listener.name: INTERNAL
    log.dirs: /var/lib/kafka/data
    auto.create.topics.enable: "false"
    offsets.topic.num.partitions: 1
    min.insync.replicas: 1
    log.retention.hours: 1
    log.segment.bytes: 16777216
    log.roll.ms: 60000
    log.retention.check.interval.ms: 30000

Ashish0555/StackLens:
  image: apache/kafka:4.1.2
  release: 4.1.2
  volume: /var/lib/kafka/data
  options: {restart: unless-stopped}
  health: /opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list
  variables: {CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk}
  settings:
    <<: *single
    listeners: PLAINTEXT://:9092,CONTROLLER://:9093
    advertised.listeners: PLAINTEXT://kafka:9092
    listener.security.protocol.map: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
    inter.broker.listener.name: PLAINTEXT
    log.dirs: /var/lib/kafka/data

# One file for three hosts, which are containers here. It sets no log.dirs, so Kafka writes beside the volume.
BankRupang/san-ji-jik-kyeng:
  image: apache/kafka:3.7.0
  release: 3.7.0
  nodes: {host-1: 1, host-2: 2, host-3: 3}
  volume: /var/lib/kafka/data
  options: {restart: unless-stopped}
  variables: {CLUSTER_ID: q1Sh-9_ISia_zwGINzRvyQ, KAFKA_OPTS: "-javaagent:/opt/jmx/exporter.jar=7071:/opt/jmx/kafka.yml"}
  settings:
    controller.quorum.voters: 1@host-1:9093,2@host-2:9093,3@host-3:9093
    listeners: PLAINTEXT://:9092,CONTROLLER://:9093
    advertised.listeners: PLAINTEXT://host-{n}:9092
    listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    inter.broker.listener.name: PLAINTEXT
    default.replication.factor: 3
    min.insync.replicas: 2
    offsets.topic.replication.factor: 3
  refused: [/tmp/kafka-logs is outside the volumes, log.dirs was /tmp/kafka-logs]

BaotheParo/engonow-lms:
  image: confluentinc/cp-kafka:7.6.0
  release: 3.6.0
  volume: /var/lib/kafka/data
  options: {hostname: kafka}
  health: kafka-broker-api-versions --bootstrap-server localhost:9092
  variables: {CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk}
  settings:
    <<: *single
    listeners: PLAINTEXT://0.0.0.0:29092,CONTROLLER://0.0.0.0:9093,PLAINTEXT_HOST://0.0.0.0:9092
    advertised.listeners: PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092
    listener.security.protocol.map: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT
    inter.broker.listener.name: PLAINTEXT
    auto.create.topics.enable: "false"
    log.dirs: /tmp/kraft-combined-logs
  refused: [/tmp/kraft-combined-logs is outside the volumes]
