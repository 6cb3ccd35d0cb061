"""A compose file changes its image from Apache Kafka to Vltava, keeps its volumes, and changes back."""

import json
from contextlib import suppress

import kafka_images
from confluent_kafka import KafkaException, Producer

from harness.history import read_all
from harness.kafka import CLUSTER_ID, class_path
from harness.processes import wait_for

NODES = {f"kafka-{node}": node for node in (1, 2, 3)}
BOOTSTRAP = ",".join(f"localhost:{9091 + node}" for node in NODES.values())
VLTAVA = "vltava"


def compose_file(directory, image, **added):
    def service(name, node):
        environment = {
            "CLUSTER_ID": CLUSTER_ID,
            "KAFKA_NODE_ID": str(node),
            "KAFKA_PROCESS_ROLES": "broker,controller",
            "KAFKA_CONTROLLER_QUORUM_VOTERS": ",".join(f"{id}@{host}:29093" for host, id in NODES.items()),
            "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
            "KAFKA_LISTENERS": "PLAINTEXT://:19092,CONTROLLER://:29093,HOST://:9092",
            "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{name}:19092,HOST://localhost:{9091 + node}",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT",
            "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
            "KAFKA_DEFAULT_REPLICATION_FACTOR": "3",
            "KAFKA_LOG_DIRS": "/var/lib/kafka/data",
        }
        return {"image": image, "environment": environment | added, "ports": [f"127.0.0.1:{9091 + node}:9092"],
                "volumes": [f"{name}:/var/lib/kafka/data"]}  # fmt: skip

    file = directory / "compose.yml"
    services = {name: service(name, node) for name, node in NODES.items()}
    file.write_text(json.dumps({"services": services, "volumes": {name: {} for name in NODES}}))
    return file


def write(value):
    producer, errors = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True}), []
    producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(240) == 0 and errors == [None]


def broker_count():
    with suppress(KafkaException):
        return len(Producer({"bootstrap.servers": BOOTSTRAP}).list_topics(timeout=10).brokers)


def values():
    return list(read_all(BOOTSTRAP, "orders", 1).values())


def test_a_compose_file_starts_on_kafkas_volumes_and_is_reverted(compose, tmp_path):
    kafka = kafka_images.build("apache", class_path())
    project = compose(compose_file(tmp_path, kafka))
    # Kafka cannot create the topic until all three brokers have registered.
    wait_for("Kafka's brokers", lambda: broker_count() == len(NODES), 240)
    write(b"before")

    compose_file(tmp_path, VLTAVA)
    project.run("up", "--detach")
    wait_for("the advice", lambda: "KAFKA_VLTAVA_IMPORT_KAFKA=true" in project.run("logs", "--no-color"))
    compose_file(tmp_path, VLTAVA, KAFKA_VLTAVA_IMPORT_KAFKA="true")
    assert "topics: " in project.run("run", "--rm", "-T", "kafka-1", "import-kafka", "--dry-run")
    project.run("up", "--detach")
    project.wait_ready(*NODES)
    write(b"after")
    assert values() == [b"before", b"after"]

    project.run("stop")
    for name in NODES:
        project.run("run", "--rm", "-T", name, "import-kafka", "--revert")
    compose_file(tmp_path, kafka)
    project.run("up", "--detach")
    write(b"again")
    assert values() == [b"before", b"again"]
