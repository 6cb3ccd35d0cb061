# After debezium-examples, tutorial/docker-compose-zookeeper.yaml.
services:
  zookeeper:
    image: quay.io/debezium/zookeeper:2.7
  kafka:
    image: quay.io/debezium/kafka:2.7
    depends_on: [zookeeper]
    environment: ["ZOOKEEPER_CONNECT=zookeeper:2181"]
  postgres:
    image: quay.io/debezium/example-postgres:3.2
    environment: [POSTGRES_USER=postgres, POSTGRES_PASSWORD=postgres]
  connect:
    image: quay.io/debezium/connect:2.7
    ports: ["127.0.0.1::8083"]
    depends_on: [kafka, postgres]
    environment:
      - BOOTSTRAP_SERVERS=kafka:9092
      - GROUP_ID=1
      - CONFIG_STORAGE_TOPIC=configs
      - OFFSET_STORAGE_TOPIC=offsets
      - STATUS_STORAGE_TOPIC=statuses
