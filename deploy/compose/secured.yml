# Three brokers with TLS, SASL and ACLs. Nodes authenticate each other by certificate. Only this machine reaches the ports.
#   first:               deploy/compose/make-secrets
#   from the host:       localhost:9092,localhost:9093,localhost:9094, with secrets/admin.properties
#   from a container:    broker-1:19092,broker-2:19092,broker-3:19092
#   schema registry:     https://localhost:8081 (SCHEMA_REGISTRY_PORT changes it), or port 8081 of any broker
#   web console:         http://localhost:9644, 9645 or 9646, as admin with PLAIN and secrets/admin.password

x-broker: &broker
  image: vltava
  restart: unless-stopped
  stop_grace_period: 40s

x-environment: &environment
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092,CONTROLLER://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL,CONTROLLER:SSL
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker-1:29093,2@broker-2:29093,3@broker-3:29093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_LOG_DIRS: /var/lib/vltava/data
  # This port has no TLS, so publish it on loopback only. Metrics that name topics or groups need the token.
  KAFKA_VLTAVA_HTTP_LISTENER: 0.0.0.0:9644
  VLTAVA_METRICS_TOKEN_FILE: /etc/kafka/secrets/metrics.token
  KAFKA_VLTAVA_CONSOLE_ENABLE: "true"
  # The addresses that EXTERNAL advertises do not work inside a container.
  KAFKA_VLTAVA_CONSOLE_LISTENER_NAME: INTERNAL
  KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER: 0.0.0.0:8081

  KAFKA_SSL_KEYSTORE_FILENAME: keystore.p12
  KAFKA_SSL_KEYSTORE_CREDENTIALS: keystore.password
  KAFKA_SSL_TRUSTSTORE_FILENAME: ca.pem
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_CLIENT_AUTH: required
  KAFKA_VLTAVA_NODE_PRINCIPALS: User:CN=broker-1;User:CN=broker-2;User:CN=broker-3

  # admin logs in with PLAIN, and creates the other users for SCRAM.
  KAFKA_SASL_ENABLED_MECHANISMS: PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
  KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf
  KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  KAFKA_SUPER_USERS: User:admin

services:
  broker-1:
    <<: *broker
    hostname: broker-1
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:${SCHEMA_REGISTRY_PORT:-8081}:8081", "127.0.0.1:9644:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:19092,EXTERNAL://localhost:9092
    volumes: ["secured-1:/var/lib/vltava", "./secrets/broker-1:/etc/kafka/secrets:ro"]

  broker-2:
    <<: *broker
    hostname: broker-2
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:19092,EXTERNAL://localhost:9093
    volumes: ["secured-2:/var/lib/vltava", "./secrets/broker-2:/etc/kafka/secrets:ro"]

  broker-3:
    <<: *broker
    hostname: broker-3
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:19092,EXTERNAL://localhost:9094
    volumes: ["secured-3:/var/lib/vltava", "./secrets/broker-3:/etc/kafka/secrets:ro"]

volumes:
  secured-1:
  secured-2:
  secured-3:
