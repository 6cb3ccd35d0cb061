# After debezium-examples, tutorial/docker-compose-postgres.yaml.
services:
  kafka:
    image: quay.io/debezium/kafka:3.2
    environment:
      - CLUSTER_ID=VgXJ0SJxQvK5dH2n1qB7Zw
      - NODE_ID=1
      - NODE_ROLE=combined
      - KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka:9093
      - KAFKA_LISTENERS=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093
      - KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092
  postgres:
    image: quay.io/debezium/example-postgres:3.2
    environment: [POSTGRES_USER=postgres, POSTGRES_PASSWORD=postgres]
  connect:
    image: quay.io/debezium/connect:3.2
    ports: ["127.0.0.1::8083"]
    depends_on: [kafka, postgres]
    environment:
      - BOOTSTRAP_SERVERS=kafka:9092
      - GROUP_ID=1
      - CONFIG_STORAGE_TOPIC=configs
      - OFFSET_STORAGE_TOPIC=offsets
      - STATUS_STORAGE_TOPIC=statuses
