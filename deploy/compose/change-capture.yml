# Copies every change of one PostgreSQL database to another. Only this machine reaches the ports.
#   web console:       http://localhost:9644
#   Connect's API:     http://localhost:8083
#   change a row:      docker compose -f change-capture.yml exec source psql -U shop -c "UPDATE customers SET city = 'Brno'"
#   see it arrive:     docker compose -f change-capture.yml exec target psql -U shop -c "TABLE customers"

x-database: &database
  image: postgres:17
  environment:
    POSTGRES_USER: shop
    POSTGRES_PASSWORD: shop
  healthcheck:
    # Over TCP, because the server that runs the first scripts listens only on a socket.
    test: [CMD, pg_isready, --host, localhost, --username, shop]
    interval: 1s
    retries: 120

x-registration: &registration
  image: vltava
  environment:
    VLTAVA_CONNECT_URL: http://connect:8083
  volumes: ["./change-capture:/connectors:ro"]
  healthcheck: {disable: true}
  depends_on:
    connect: {condition: service_healthy}
    source: {condition: service_healthy}
    target: {condition: service_healthy}

services:
  source:
    <<: *database
    command: [postgres, -c, wal_level=logical]
    volumes:
      - source:/var/lib/postgresql/data
      - ./change-capture/shop.sql:/docker-entrypoint-initdb.d/shop.sql:ro

  target:
    <<: *database
    volumes: ["target:/var/lib/postgresql/data"]

  broker:
    image: vltava
    hostname: broker
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker:19092,EXTERNAL://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LOG_DIRS: /var/lib/vltava/data
      KAFKA_VLTAVA_HTTP_LISTENER: 0.0.0.0:9644
      KAFKA_VLTAVA_CONSOLE_ENABLE: "true"
      KAFKA_VLTAVA_CONSOLE_CONNECT_URL: http://connect:8083
    volumes: ["broker:/var/lib/vltava"]

  connect:
    image: vltava
    ports: ["127.0.0.1:8083:8083"]
    environment:
      CONNECT_BOOTSTRAP_SERVERS: broker:19092
      CONNECT_GROUP_ID: connect
      CONNECT_CONFIG_STORAGE_TOPIC: connect-configs
      CONNECT_OFFSET_STORAGE_TOPIC: connect-offsets
      CONNECT_STATUS_STORAGE_TOPIC: connect-status
      CONNECT_CONFIG_STORAGE_REPLICATION_FACTOR: 1
      CONNECT_OFFSET_STORAGE_REPLICATION_FACTOR: 1
      CONNECT_STATUS_STORAGE_REPLICATION_FACTOR: 1
    depends_on:
      broker: {condition: service_healthy}

  # Each of these stores a connector and exits.
  register-source:
    <<: *registration
    command: [connect, update, /connectors/source.json]

  register-sink:
    <<: *registration
    command: [connect, update, /connectors/sink.json]

volumes:
  source:
  target:
  broker:
