# After debezium-examples, tutorial/docker-compose-kafka-cluster.yaml.
services:
  kafka-1:
    image: quay.io/debezium/kafka:3.2
    environment:
      - CLUSTER_ID=VgXJ0SJxQvK5dH2n1qB7Zw
      - NODE_ID=1
      - NODE_ROLE=combined
      - JMXPORT=9012
      - JMXHOST=0.0.0.0
      - KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
      - KAFKA_LISTENERS=CONTROLLER://kafka-1:9093,PLAINTEXT://kafka-1:9092
      - KAFKA_ADVERTISED_LISTENERS=CONTROLLER://kafka-1:9093,PLAINTEXT://kafka-1:9092
  kafka-2:
    image: quay.io/debezium/kafka:3.2
    environment:
      - CLUSTER_ID=VgXJ0SJxQvK5dH2n1qB7Zw
      - NODE_ID=2
      - NODE_ROLE=combined
      - JMXPORT=9012
      - JMXHOST=0.0.0.0
      - KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
      - KAFKA_LISTENERS=CONTROLLER://kafka-2:9093,PLAINTEXT://kafka-2:9092
      - KAFKA_ADVERTISED_LISTENERS=CONTROLLER://kafka-2:9093,PLAINTEXT://kafka-2:9092
  kafka-3:
    image: quay.io/debezium/kafka:3.2
    environment:
      - CLUSTER_ID=VgXJ0SJxQvK5dH2n1qB7Zw
      - NODE_ID=3
      - NODE_ROLE=combined
      - JMXPORT=9012
      - JMXHOST=0.0.0.0
      - KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
      - KAFKA_LISTENERS=CONTROLLER://kafka-3:9093,PLAINTEXT://kafka-3:9092
      - KAFKA_ADVERTISED_LISTENERS=CONTROLLER://kafka-3:9093,PLAINTEXT://kafka-3:9092
  postgres:
    image: quay.io/debezium/example-postgres:3.2
    environment: [POSTGRES_USER=postgres, POSTGRES_PASSWORD=postgres]
  connect:
    image: quay.io/debezium/connect:3.2
    ports: ["127.0.0.1::8083"]
    depends_on: [kafka-1, kafka-2, kafka-3, postgres]
    environment:
      - BOOTSTRAP_SERVERS=kafka-1:9092
      - GROUP_ID=1
      - CONFIG_STORAGE_TOPIC=configs
      - OFFSET_STORAGE_TOPIC=offsets
      - STATUS_STORAGE_TOPIC=statuses
