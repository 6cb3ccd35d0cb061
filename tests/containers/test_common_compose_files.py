"""Compose files as people write them for Apache's, Confluent's and Bitnami's images."""

import json

import pytest
from test_official_settings import check_round_trip

from harness.history import read_all

BOOTSTRAP = "localhost:9092"
TOPICS = "/opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:29092"
CLUSTER_ID = {"CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw"}

CONFLUENT = {
    "KAFKA_BROKER_ID": "0",
    "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_MAX_REQUEST_SIZE": "2000000",
}

BITNAMI = {
    "KAFKA_ENABLE_KRAFT": "yes",
    "KAFKA_CFG_NODE_ID": "0",
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "0@kafka:9093",
    "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
}


def compose_file(directory, **service):
    kafka = {"image": "vltava", "ports": ["127.0.0.1:9092:9092"], "healthcheck": {"interval": "500ms"}, **service}
    file = directory / "compose.yml"
    file.write_text(json.dumps({"services": {"kafka": kafka}, "volumes": {"data": {}, "old": {}}}))
    return file


def check_records_survive_a_new_container(project):
    project.run("up", "--detach", "--force-recreate")
    project.wait_ready("kafka")
    assert list(read_all(BOOTSTRAP, "greetings", 1).values()) == [b"ahoj"]


@pytest.mark.parametrize(
    ("environment", "mount"),
    [({}, "/var/lib/kafka/data"), (CLUSTER_ID, "/var/lib/kafka/data"), (BITNAMI, "/bitnami")],
    ids=["no settings", "cluster id alone", "bitnami"],
)
def test_the_broker_is_reachable_and_keeps_its_data_on_the_volume(compose, tmp_path, environment, mount):
    project = compose(compose_file(tmp_path, environment=environment, volumes=[f"data:{mount}"]))
    project.wait_ready("kafka")
    check_round_trip(BOOTSTRAP)
    check_records_survive_a_new_container(project)


def test_data_in_the_previous_default_directory_is_found(compose, tmp_path):
    volumes = ["old:/var/lib/vltava", "data:/var/lib/kafka/data"]
    project = compose(compose_file(tmp_path, volumes=volumes))
    project.wait_ready("kafka")
    check_round_trip(BOOTSTRAP)
    compose_file(tmp_path, environment={"KAFKA_NUM_PARTITIONS": "3"}, volumes=volumes)
    check_records_survive_a_new_container(project)
    assert "data in /var/lib/vltava/data," in project.run("logs", "--no-color", "kafka")


@pytest.mark.parametrize("image", ["vltava", "vltava:minimal"])
def test_advertised_listeners_are_bound_and_tools_run_as_commands(compose, tmp_path, image):
    environment = CONFLUENT | {"KAFKA_CREATE_TOPICS": "listed:2:1"}
    project = compose(compose_file(tmp_path, image=image, environment=environment))
    project.wait_ready("kafka")
    check_round_trip(BOOTSTRAP)
    assert "this broker runs alone" in project.run("logs", "--no-color", "kafka")
    assert {"greetings", "listed"} <= set(project.run("run", "--rm", "-T", "kafka", *TOPICS.split(), "--list").split())
    assert project.succeeds("kafka", "sh", "-c", "true") == (image == "vltava")


def test_the_default_image_runs_health_checks_and_scripts(compose, tmp_path):
    healthcheck = {"test": ["CMD-SHELL", f"nc -z localhost 9092 && {TOPICS} --list >/dev/null"], "interval": "500ms"}
    project = compose(compose_file(tmp_path, environment=CONFLUENT, healthcheck=healthcheck))
    project.wait_ready("kafka")
    script = f"{TOPICS} --create --topic orders && kafka-topics --bootstrap-server kafka:29092 --list | grep -c orders"
    assert project.run("run", "--rm", "-T", "kafka", "bash", "-c", script).split()[-1] == "1"
