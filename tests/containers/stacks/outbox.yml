# After debezium-examples, outbox/docker-compose.yaml, without its applications, their tracing and pgAdmin.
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
  order-db:
    image: quay.io/debezium/example-postgres:3.2
    healthcheck:
      test: pg_isready -U postgresuser -d orderdb
      interval: 2s
      retries: 60
    environment: [POSTGRES_USER=postgresuser, POSTGRES_PASSWORD=postgrespw, POSTGRES_DB=orderdb]
  connect:
    image: debezium/strimzi-connect
    ports: ["127.0.0.1::8083"]
    depends_on: [kafka, order-db]
    environment:
      - KAFKA_LOG4J_OPTS=-Dlog4j.configuration=file:/opt/kafka/config/connect-log4j.properties
      - KAFKA_CONNECT_BOOTSTRAP_SERVERS=kafka:9092
      - |
        KAFKA_CONNECT_CONFIGURATION=
        group.id=connect
        config.storage.topic=connect-configs
        offset.storage.topic=connect-offsets
        status.storage.topic=connect-status
        config.storage.replication.factor=1
        offset.storage.replication.factor=1
        status.storage.replication.factor=1
        key.converter=org.apache.kafka.connect.json.JsonConverter
        key.converter.schemas.enable=false
        value.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter.schemas.enable=false
        producer.interceptor.classes=io.debezium.tracing.DebeziumTracingProducerInterceptor
      - STRIMZI_TRACING=opentelemetry
    command: /opt/kafka/kafka_connect_run.sh
