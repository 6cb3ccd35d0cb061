"""The unmodified Kafka modules of Testcontainers start the image, with their usual options."""

import subprocess

import pytest
from confluent_kafka import Consumer, KafkaError, Producer
from drivers import Driver
from testcontainers.community.kafka import KafkaContainer
from testcontainers.core.config import ConnectionMode, testcontainers_config
from testcontainers.core.network import Network

from harness import certificates
from harness.history import EAGER
from harness.processes import wait_for

ALICE = {"security.protocol": "SASL_PLAINTEXT", "sasl.username": "alice", "sasl.password": "alice-secret"}

JAVA_SCENARIOS = [
    "apache", "apache-listener", "apache-plain", "confluent", "confluent-listener", "confluent-scram",
    "legacy", "legacy-kraft", "legacy-external-zookeeper", "legacy-listener", "legacy-plain",
]
SCENARIOS = {
    "java-1": JAVA_SCENARIOS,
    "java-2": JAVA_SCENARIOS,
    "go": ["default", "cluster-id", "network"],
    "node": ["kraft", "zookeeper", "zookeeper-ports", "kraft-tls", "zookeeper-tls"],
}


@pytest.fixture(scope="module")
def drivers():
    subprocess.run(["docker", "tag", "vltava:shell", "vltava-shell:7.9.0"], check=True)
    # The reaper and the start-up checks would pull images from a registry.
    environment = {
        "TESTCONTAINERS_RYUK_DISABLED": "true",
        "TESTCONTAINERS_CHECKS_DISABLE": "true",
        # If the tests run in a container themselves, the modules would connect to its gateway.
        "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
        "KEY_STORE": str(certificates.shared().issue("broker").key_store("PKCS12")),
        "KEY_STORE_PASSWORD": certificates.PASSWORD,
    }
    started = {}
    yield lambda language: started.get(language) or started.setdefault(language, Driver(language, environment))
    for driver in started.values():
        driver.close()
    subprocess.run(["docker", "rmi", "vltava-shell:7.9.0"], check=True)


def client_settings(scenario):
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(certificates.shared().certificate)}
    return {
        "plain": ALICE | {"sasl.mechanism": "PLAIN"},
        "scram": ALICE | {"sasl.mechanism": "SCRAM-SHA-512"},
        "tls": ALICE | {"sasl.mechanism": "SCRAM-SHA-512"} | tls,
    }.get(scenario.rpartition("-")[2], {})


def check_round_trip(settings):
    """With a transaction and a group, so that both internal topics must work with the module's settings."""
    producer = Producer(settings | EAGER | {"transactional.id": "greeter"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("greetings", b"ahoj")
    producer.commit_transaction(60)
    consumer = Consumer(settings | EAGER | {"group.id": "readers", "auto.offset.reset": "earliest"})
    consumer.subscribe(["greetings"])
    assert [message.value() for message in consumer.consume(1, 60)] == [b"ahoj"]
    consumer.close()


def check_wrong_password_is_refused(settings):
    errors = []
    client = Producer(settings | {"sasl.password": "wrong", "error_cb": lambda error: errors.append(error.code())})
    wait_for("a failed login", lambda: client.poll(0.1) >= 0 and KafkaError._AUTHENTICATION in errors)


def topics_seen_by_neighbor(container_id, address):
    """The topics that another container of the same network lists."""
    names = "{{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}"
    network = subprocess.check_output(["docker", "inspect", "--format", names, container_id], text=True).strip()
    tool = ["/usr/bin/kafka-topics", "--bootstrap-server", address, "--list"]
    return subprocess.check_output(["docker", "run", "--rm", "--network", network, "vltava:shell", *tool], text=True)


@pytest.mark.parametrize(("language", "scenario"), [(key, name) for key, names in SCENARIOS.items() for name in names])
def test_module_starts_a_working_broker(drivers, language, scenario):
    with drivers(language).container(scenario) as container:
        settings = {"bootstrap.servers": container.bootstrap.removeprefix("PLAINTEXT://"), **client_settings(scenario)}
        check_round_trip(settings)
        if "sasl.password" in settings:
            check_wrong_password_is_refused(settings)
        if neighbor := {"listener": "kafka:19092", "network": "kafka:9092"}.get(scenario.rpartition("-")[2]):
            assert "greetings" in topics_seen_by_neighbor(container.id, neighbor).split()


@pytest.mark.parametrize("scenario", ["zookeeper", "kraft", "kraft-network", "kraft-network-alias"])
def test_python_module_starts_a_working_broker(monkeypatch, scenario):
    monkeypatch.setattr(testcontainers_config, "ryuk_disabled", True)
    monkeypatch.setattr(testcontainers_config, "tc_host_override", "localhost")
    monkeypatch.setattr(testcontainers_config, "connection_mode_override", ConnectionMode.docker_host)
    with Network() as network:
        container = KafkaContainer("vltava-shell:8.0.0")
        if "kraft" in scenario:
            container.with_kraft()
        if "network" in scenario:
            container.with_network(network)
        if "alias" in scenario:
            container.with_network_aliases("kafka")
        with container:
            check_round_trip({"bootstrap.servers": container.get_bootstrap_server()})
            if "alias" in scenario:
                assert "greetings" in topics_seen_by_neighbor(container.get_wrapped_container().id, "kafka:9092")
