"""Secured compose files that depend on the paths and scripts of Bitnami's and Confluent's images."""

import shutil

import pytest
from confluent_kafka import Producer
from test_common_compose_files import BITNAMI, BOOTSTRAP, compose_file

from harness import certificates, secure
from harness.history import EAGER, read_all

SASL = {
    "KAFKA_CFG_LISTENERS": "CLIENT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_ADVERTISED_LISTENERS": "CLIENT://localhost:9092",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "CLIENT",
    "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "PLAIN",
}


def check_round_trip(project, access):
    project.wait_ready("kafka")
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **EAGER, **access.librdkafka()})
    producer.produce("greetings", b"ahoj")
    assert producer.flush(30) == 0
    assert list(read_all(BOOTSTRAP, "greetings", 1, **access.librdkafka()).values()) == [b"ahoj"]


@pytest.mark.parametrize("directory", ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"])
def test_bitnamis_mounted_stores_and_jaas_file_are_found(compose, tmp_path, directory):
    authority = certificates.shared()
    shutil.copyfile(authority.issue("broker").key_store("JKS"), tmp_path / "kafka.keystore.jks")
    shutil.copyfile(authority.trust_store("JKS"), tmp_path / "kafka.truststore.jks")
    (tmp_path / "kafka_jaas.conf").write_text(f"KafkaServer {{ {secure.jaas('PLAIN', 'admin', secure.USERS)} }};")
    volumes = [f"{store}:{directory}/certs/{store.name}:ro" for store in tmp_path.glob("*.jks")]
    volumes.append(f"{tmp_path}/kafka_jaas.conf:{directory}/kafka_jaas.conf:ro")
    environment = BITNAMI | SASL | {
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_SSL,CONTROLLER:PLAINTEXT",
        "KAFKA_CERTIFICATE_PASSWORD": certificates.PASSWORD,
    }
    project = compose(compose_file(tmp_path, environment=environment, volumes=volumes))
    check_round_trip(project, secure.Access("SASL_SSL", "alice"))


def test_a_command_may_edit_confluents_scripts_before_it_runs_them(compose, tmp_path):
    environment = {name.replace("_CFG", ""): value for name, value in (BITNAMI | SASL).items()} | {
        "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-256",
        "KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL": "SCRAM-SHA-256",
        "KAFKA_LISTENER_NAME_CLIENT_SCRAM___SHA___256_SASL_JAAS_CONFIG": secure.jaas("SCRAM-SHA-256", "alice"),
    }
    script = """
        sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' /etc/confluent/docker/configure
        echo "kafka-storage format --ignore-formatted -t $$(kafka-storage random-uuid) -c /etc/kafka/kafka.properties \\
            --add-scram 'SCRAM-SHA-256=[name=alice,password=alice-secret]'" >> /etc/confluent/docker/ensure
        exec /etc/confluent/docker/run
    """
    service = {"image": "vltava:shell", "command": ["bash", "-c", script], "volumes": ["data:/var/lib/kafka/data"]}
    project = compose(compose_file(tmp_path, environment=environment, **service))
    check_round_trip(project, secure.Access("SASL_PLAINTEXT", "alice", "SCRAM-SHA-256"))
