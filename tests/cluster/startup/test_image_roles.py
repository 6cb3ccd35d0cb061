"""The image takes its role and its settings from the variables of Confluent's, Debezium's and Strimzi's images."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from harness.commands import run_vltava
from harness.kafka import KafkaCluster
from harness.processes import binary, free_ports, wait_for

IMAGE_SETTINGS = Path(__file__).parents[3] / "deploy/image/server.properties"
TOPICS = {"CONFIG_STORAGE_TOPIC": "configs", "OFFSET_STORAGE_TOPIC": "offsets"}
DEBEZIUM_WORKER = TOPICS | {"BOOTSTRAP_SERVERS": "broker:9092"}
WORKER = {f"CONNECT_{name}": value for name, value in DEBEZIUM_WORKER.items()}
WORKER |= {"CONNECT_GROUP_ID": "g", "CONNECT_STATUS_STORAGE_TOPIC": "s"}
REGISTRY = {"SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": "PLAINTEXT://broker:9092"}
JVM = {"KAFKA_HEAP_OPTS": "-Xmx1g", "KAFKA_JMX_PORT": "9101", "KAFKA_OPTS": "-Dx=y", "KAFKA_DEBUG": "true"}
VOTERS = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@a:9093,2@b:9093,3@c:9093"}


@pytest.fixture
def check(tmp_path):
    """Runs `serve --check` as the image does, with its data under `tmp_path`."""
    defaults = tmp_path / "defaults.properties"
    defaults.write_text(IMAGE_SETTINGS.read_text().replace("/var/lib/vltava", str(tmp_path)))

    def run(variables, *arguments, command="serve"):
        environment = {"PATH": os.environ["PATH"], "VLTAVA_DEFAULT_SETTINGS": str(defaults)} | variables
        return subprocess.run(
            [binary(), command, "--check", *arguments],
            env={name: value for name, value in environment.items() if value is not None},
            cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False,
        )

    return run


def settings(done):
    assert done.returncode == 0, done.stderr
    return dict(line.split("=", 1) for line in done.stdout.splitlines() if "=" in line)


@pytest.mark.parametrize("command", ["serve", "start", "/etc/confluent/docker/run"])
@pytest.mark.parametrize(("variables", "role"), [
    ({}, "Broker"), (WORKER | JVM, "Connect worker"), (DEBEZIUM_WORKER | JVM, "Connect worker"),
    (REGISTRY | JVM, "Schema registry"), (DEBEZIUM_WORKER | {"ZOOKEEPER_CONNECT": "zookeeper:2181"}, "Connect worker"),
    (WORKER | {"CONNECT_BOOTSTRAP_SERVERS": None, "BOOTSTRAP_SERVERS": "broker:9092"}, "Connect worker"),
])
def test_the_variables_select_the_role(check, variables, role, command):
    done = check(variables, command=command)
    assert done.stdout.startswith(f"# {role} settings"), done.stderr


def test_confluents_variables_become_worker_settings(check):
    extra = {"CONNECT_REST_PORT": "28083", "CONNECT_LOG4J_LOGGERS": "a=ERROR", "CONNECT_PORT": "tcp://10.0.0.1:8083",
             "CONNECT_SERVICE_HOST": "10.0.0.1", "CONNECT_A__B_C___D": "1", "CONNECT_SASL_JAAS_CONFIG": "secret"}
    assert settings(check(WORKER | extra)) == {
        "bootstrap.servers": "broker:9092", "group.id": "g", "config.storage.topic": "configs", "a_b.c-d": "1",
        "offset.storage.topic": "offsets", "status.storage.topic": "s", "listeners": "http://0.0.0.0:28083",
        "sasl.jaas.config": "[hidden]",
    }


def test_debeziums_worker_has_its_images_defaults_and_precedence(check):
    link = {"KAFKA_PORT_9092_TCP": "tcp://172.17.0.3:9092", "KAFKA_NAME": "/connect/kafka"}
    done = check(TOPICS | link | {"CONNECT_GROUP_ID": "ignored", "ADVERTISED_HOST_NAME": "connect",
                                  "CONNECT_OFFSET_STORAGE_REPLICATION_FACTOR": "3"})
    assert settings(done).items() >= {
        "bootstrap.servers": "172.17.0.3:9092", "group.id": "1", "status.storage.topic": "connect-status",
        "rest.advertised.host.name": "connect", "listeners": "http://0.0.0.0:8083",
        "config.storage.replication.factor": "-1", "offset.storage.replication.factor": "3",
    }.items()
    assert "only GROUP_ID changes it" in done.stderr


@pytest.mark.parametrize(("variables", "advice"), [
    ({"KAFKA_REST_BOOTSTRAP_SERVERS": "broker:9092"}, "a REST proxy, which this image does not run. Keep its own"),
    ({"KSQL_BOOTSTRAP_SERVERS": "broker:9092"}, "ksqlDB"),
    ({"ZOOKEEPER_CLIENT_PORT": "2181"}, "ZooKeeper"),
    ({"KAFKA_CONNECT_CONFIGURATION": "group.id=g", "KAFKA_CONNECT_TLS": "true"}, "set security.protocol"),
    (WORKER | REGISTRY, "A container runs one service"),
    (WORKER | {"CONNECT_GROUP_ID": ""}, "set CONNECT_GROUP_ID"),
    (TOPICS, "set BOOTSTRAP_SERVERS"),
    ({"SCHEMA_REGISTRY_KAFKASTORE_CONNECTION_URL": "zookeeper:2181"}, "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS"),
    (REGISTRY | {"SCHEMA_REGISTRY_KAFKASTORE_TOPIC": "schemas"}, "a cluster has one registry"),
    (REGISTRY | {"SCHEMA_REGISTRY_AUTHENTICATION_METHOD": "BASIC"}, "use the brokers' own registry"),
    (REGISTRY | {"SCHEMA_REGISTRY_SCHEMA_COMPATIBILITY_LEVEL": "most"}, "must be one of NONE"),
    (REGISTRY | {"SCHEMA_REGISTRY_LISTENERS": "8081"}, "write http://host:port"),
])
def test_what_cannot_run_is_refused_with_advice(check, variables, advice):
    done = check(variables)
    assert done.returncode == 1 and advice in done.stderr, done.stderr


@pytest.mark.parametrize(("variables", "arguments"), [
    (WORKER | {"KAFKA_NODE_ID": "1"}, []),
    (WORKER | {"NODE_ID": "1"}, []),
    (WORKER | {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}, []),
    (WORKER | {"KAFKA_CFG_NUM_PARTITIONS": "3"}, []),
    (WORKER | {"VLTAVA_DEFAULT_SETTINGS": None}, []),
    (WORKER, ["--override", "node.id=1"]),
    (WORKER, ["defaults.properties"]),
    ({"SCHEMA_REGISTRY_PORT": "tcp://10.0.0.1:8081", "CONNECT_BOOTSTRAP_SERVERS": ""}, []),
])
def test_a_broker_stays_a_broker(check, variables, arguments):
    done = check(variables, *arguments)
    assert done.stdout.startswith("# Broker settings"), done.stderr


def test_a_container_with_data_stays_a_broker(check, tmp_path):
    (tmp_path / "data/__cluster_metadata-0").mkdir(parents=True)
    done = check(WORKER)
    assert done.returncode == 0 and "existing data, although CONNECT_BOOTSTRAP_SERVERS" in done.stderr, done.stderr


@pytest.mark.parametrize(("variables", "expected"), [
    (VOTERS | {"NODE_ID": "2", "NODE_ROLE": "combined"},
     {"node.id": "2", "process.roles": "broker,controller", "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093"}),
    (VOTERS | {"NODE_ID": "2", "NODE_ROLE": "controller"},
     {"process.roles": "controller", "listeners": "CONTROLLER://:9093"}),
    (VOTERS | {"BROKER_ID": "4", "NODE_ROLE": "broker"}, {"node.id": "4", "listeners": "PLAINTEXT://:9092"}),
    ({"NODE_ID": "2", "KAFKA_NODE_ID": "3"}, {"node.id": "3"}),
    ({"ZOOKEEPER_CONNECT": "zookeeper:2181", "ADVERTISED_HOST_NAME": "kafka", "ADVERTISED_PORT": "29092"},
     {"advertised.listeners": "PLAINTEXT://kafka:29092", "listeners": "PLAINTEXT://:9092"}),
    ({"NODE_ID": "ip-10-0-0-1", "NODE_ROLE": "worker"}, {"advertised.listeners": "PLAINTEXT://localhost:9092"}),
    ({"NODE_ID": "2", "NODE_ROLE": "broker"}, {"node.id": "2"}),
    ({"KAFKA_NODE_ID": "1", "BROKER_ID": "1", "PORT": "8080"}, {"listeners": "PLAINTEXT://:9092"}),
    ({"KAFKA_LISTENERS": "PLAINTEXT://:19092", "ADVERTISED_HOST_NAME": "kafka"},
     {"advertised.listeners": "PLAINTEXT://kafka:19092"}),
    ({"PORT": "8080", "HOST_NAME": "web"}, {"advertised.listeners": "PLAINTEXT://localhost:9092"}),
])
def test_debeziums_variables_become_broker_settings(check, variables, expected):
    assert settings(check(variables)).items() >= expected.items()


def test_debeziums_broker_creates_its_topics_and_has_its_commands(check, tmp_path, request):
    port, http_port = free_ports(2)
    address = f"127.0.0.1:{port}"
    environment = {
        "VLTAVA_DEFAULT_SETTINGS": str(tmp_path / "defaults.properties"), "KAFKA_LISTENERS": f"PLAINTEXT://{address}",
        "KAFKA_VLTAVA_HTTP_LISTENER": f"127.0.0.1:{http_port}", "KAFKA_BROKER": address,
        "CREATE_TOPICS": "orders:3:1, wrong, large:1:2",
        "KAFKA_CREATE_TOPICS": "state:1:1:compact,delete;", "KAFKA_CREATE_TOPICS_SEPARATOR": ";",
    }

    def run(*arguments):
        command = [binary(), *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)

    assert "no broker answers" in run("cub", "kafka-ready", "-b", address, "1", "0").stderr
    broker = subprocess.Popen([binary(), "start"], env=environment, cwd=tmp_path)
    request.addfinalizer(lambda: (broker.kill(), broker.wait()))
    assert run("cub", "kafka-ready", "-b", address, "1", "100").returncode == 0
    assert "expected 2 brokers, but found only 1" in run("cub", "kafka-ready", "2", "0", "-b", address).stderr
    assert run("create-topic", "-p", "2", "manual").returncode == 0
    wait_for("the topics", lambda: run("list-topics").stdout.split() == ["manual", "orders", "state"], 60)
    described = run("kafka-topics", "--bootstrap-server", address, "--describe").stdout
    assert "PartitionCount: 3" in described and "cleanup.policy=compact" in described
    # This data is node 1's, like that of a release which ignored NODE_ID.
    done = check({"NODE_ID": "5"})
    assert settings(done)["node.id"] == "1" and "has no effect" in done.stderr
    (meta,) = tmp_path.rglob("meta.properties")
    meta.write_text(meta.read_text().replace("node.id=1", "node.id=1001"))
    assert settings(check({"BROKER_ID": "2"}))["node.id"] == "1001"


@pytest.mark.long
def test_a_registry_refuses_apache_kafka(tmp_path, request):
    cluster = KafkaCluster(tmp_path / "kafka")
    request.addfinalizer(cluster.destroy)
    file = tmp_path / "registry.properties"
    file.write_text(f"kafkastore.bootstrap.servers={cluster.start().bootstrap}\nlisteners=http://127.0.0.1:0\n")
    done = subprocess.run([binary(), "schema-registry", file], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1 and "Apache Kafka or an older Vltava" in done.stderr, done.stderr


def test_the_advice_for_redpandas_command_gives_the_same_listeners(check):
    done = run_vltava(
        "redpanda", "start", "--smp 1", "--kafka-addr internal://0.0.0.0:9092, external://0.0.0.0:19092",
        "--advertise-kafka-addr=internal://redpanda:9092,external://localhost:19092",
        "--schema-registry-addr", "internal://0.0.0.0:8081,external://0.0.0.0:18081", code=1)
    assert "18081:8081" in done.stderr
    found = settings(check(dict(re.findall(r"(KAFKA_\w+): (\S+)", done.stderr))))
    assert found["advertised.listeners"] == "INTERNAL://redpanda:9092,EXTERNAL://localhost:19092"
    assert found["vltava.schema.registry.listener"] == "0.0.0.0:8081"
