# Three brokers, each of which votes in the metadata quorum. There is no login, so only this machine reaches the ports.
#   from the host:       localhost:9092,localhost:9093,localhost:9094
#   from a container:    broker-1:19092,broker-2:19092,broker-3:19092
#   schema registry:     http://localhost:8081 (SCHEMA_REGISTRY_PORT changes it), or port 8081 of any broker
#   web console:         http://localhost:9644, 9645 or 9646

x-broker: &broker
  image: vltava
  restart: unless-stopped
  stop_grace_period: 40s

x-environment: &environment
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092,CONTROLLER://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@broker-1:29093,2@broker-2:29093,3@broker-3:29093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_LOG_DIRS: /var/lib/vltava/data
  KAFKA_VLTAVA_HTTP_LISTENER: 0.0.0.0:9644
  KAFKA_VLTAVA_CONSOLE_ENABLE: "true"
  KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER: 0.0.0.0:8081

services:
  broker-1:
    <<: *broker
    hostname: broker-1
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:${SCHEMA_REGISTRY_PORT:-8081}:8081", "127.0.0.1:9644:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:19092,EXTERNAL://localhost:9092
    volumes: ["broker-1:/var/lib/vltava"]

  broker-2:
    <<: *broker
    hostname: broker-2
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:19092,EXTERNAL://localhost:9093
    volumes: ["broker-2:/var/lib/vltava"]

  broker-3:
    <<: *broker
    hostname: broker-3
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9644"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:19092,EXTERNAL://localhost:9094
    volumes: ["broker-3:/var/lib/vltava"]

volumes:
  broker-1:
  broker-2:
  broker-3:
