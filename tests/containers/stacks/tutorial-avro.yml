# After debezium-examples, tutorial/docker-compose-mysql-avro-worker.yaml, with PostgreSQL in place of MySQL.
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
    healthcheck:
      test: /kafka/bin/kafka-topics.sh --list --bootstrap-server kafka:9092 || exit 1
      interval: 2s
      retries: 60
  postgres:
    image: quay.io/debezium/example-postgres:3.2
    environment: [POSTGRES_USER=postgres, POSTGRES_PASSWORD=postgres]
  schema-registry:
    image: confluentinc/cp-schema-registry:7.0.1
    environment:
      - SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS=kafka:9092
      - SCHEMA_REGISTRY_HOST_NAME=schema-registry
      - SCHEMA_REGISTRY_LISTENERS=http://schema-registry:8081
    depends_on:
      kafka: {condition: service_healthy}
    healthcheck:
      test: curl --fail http://schema-registry:8081/subjects || exit 1
      interval: 2s
      retries: 60
  connect:
    image: quay.io/debezium/connect:3.2
    ports: ["127.0.0.1::8083"]
    depends_on: {kafka: {condition: service_healthy}, schema-registry: {condition: service_healthy}}
    environment:
      - BOOTSTRAP_SERVERS=kafka:9092
      - GROUP_ID=1
      - CONFIG_STORAGE_TOPIC=configs
      - OFFSET_STORAGE_TOPIC=offsets
      - STATUS_STORAGE_TOPIC=statuses
      - KEY_CONVERTER=io.confluent.connect.avro.AvroConverter
      - VALUE_CONVERTER=io.confluent.connect.avro.AvroConverter
      - INTERNAL_KEY_CONVERTER=org.apache.kafka.connect.json.JsonConverter
      - INTERNAL_VALUE_CONVERTER=org.apache.kafka.connect.json.JsonConverter
      - CONNECT_KEY_CONVERTER_SCHEMA_REGISTRY_URL=http://schema-registry:8081
      - CONNECT_VALUE_CONVERTER_SCHEMA_REGISTRY_URL=http://schema-registry:8081
    healthcheck:
      test: curl --fail http://connect:8083/connectors || exit 1
      interval: 2s
      retries: 60
