"""The image does not start an empty broker in a container that was meant for another service."""

import os
import subprocess
from pathlib import Path

import pytest
from harness.processes import binary

IMAGE_SETTINGS = Path(__file__).parents[2] / "deploy/image/server.properties"
WORKER = {"CONNECT_BOOTSTRAP_SERVERS": "broker:9092", "CONNECT_GROUP_ID": "connect"}


@pytest.fixture
def check(tmp_path):
    """Runs `serve --check` as the image does, with its data under `tmp_path`."""
    defaults = tmp_path / "defaults.properties"
    defaults.write_text(IMAGE_SETTINGS.read_text().replace("/var/lib/vltava", str(tmp_path)))

    def run(variables, *arguments):
        environment = {"PATH": os.environ["PATH"], "VLTAVA_DEFAULT_SETTINGS": str(defaults)} | variables
        return subprocess.run(
            [binary(), "serve", "--check", *arguments],
            env={name: value for name, value in environment.items() if value is not None},
            cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False,
        )

    return run


@pytest.mark.parametrize(("variables", "service", "advice"), [
    ({"SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": "broker:9092"}, "schema registry", "SCHEMA_REGISTRY_LISTENER"),
    (WORKER, "Connect worker", "connect-standalone"),
    (WORKER | {"KAFKA_HEAP_OPTS": "-Xmx1g", "KAFKA_JMX_PORT": "9101"}, "Connect worker", "connect-standalone"),
    ({"BOOTSTRAP_SERVERS": "broker:9092", "CONFIG_STORAGE_TOPIC": "configs"}, "Connect worker", "own image"),
    ({"KAFKA_REST_BOOTSTRAP_SERVERS": "broker:9092"}, "REST proxy", "own image"),
    ({"KSQL_BOOTSTRAP_SERVERS": "broker:9092"}, "ksqlDB", "own image"),
])
def test_another_service_is_refused_with_advice(check, variables, service, advice):
    done = check(variables)
    assert done.returncode == 1
    assert service in done.stderr and advice in done.stderr, done.stderr


@pytest.mark.parametrize(("variables", "arguments"), [
    (WORKER | {"KAFKA_NODE_ID": "1"}, []),
    (WORKER | {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}, []),
    (WORKER | {"KAFKA_CFG_NUM_PARTITIONS": "3"}, []),
    (WORKER | {"VLTAVA_DEFAULT_SETTINGS": None}, []),
    (WORKER, ["--override", "node.id=1"]),
    (WORKER, ["defaults.properties"]),
    ({"SCHEMA_REGISTRY_PORT": "tcp://10.0.0.1:8081", "CONNECT_BOOTSTRAP_SERVERS": ""}, []),
])
def test_a_broker_stays_a_broker(check, variables, arguments):
    done = check(variables, *arguments)
    assert done.returncode == 0 and "configures" not in done.stderr, done.stderr


def test_a_container_with_data_stays_a_broker(check, tmp_path):
    (tmp_path / "data/__cluster_metadata-0").mkdir(parents=True)
    done = check(WORKER)
    assert done.returncode == 0 and "existing data, although CONNECT_BOOTSTRAP_SERVERS" in done.stderr, done.stderr
