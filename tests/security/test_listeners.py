"""The settings of secured listeners, their secrets and certificates, and large responses under TLS."""

import os
import random
import re
import subprocess
import time

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from harness import certificates, secure, wire
from harness.processes import binary, wait_for
from harness.secure import SecureCluster


def admin_client(cluster: SecureCluster) -> AdminClient:
    return AdminClient({"bootstrap.servers": cluster.bootstrap, **cluster.access("admin").librdkafka()})


def check(broker, *overrides: str) -> subprocess.CompletedProcess:
    file = broker.directory / "checked.properties"
    file.write_text("".join(f"{line}\n" for line in [*map("=".join, broker.settings.items()), *overrides]))
    return subprocess.run([binary(), "serve", file, "--check"], capture_output=True, text=True, timeout=60)


def test_large_responses_reach_a_slow_reader_unchanged(tmp_path, nodes):
    cluster = SecureCluster(tmp_path, 1, "SSL")
    nodes += cluster.nodes
    settings = {"bootstrap.servers": cluster.start().bootstrap, **cluster.access("alice").librdkafka()}
    generator = random.Random(1)
    values = [generator.randbytes(generator.choice([10, 20_000, 700_000])) for _ in range(60)]
    producer = Producer(settings | {"enable.idempotence": True})
    for value in values:
        producer.produce("large", value, partition=0)
    assert producer.flush(90) == 0
    consumer = Consumer(settings | {"group.id": "g", "check.crcs": True, "socket.receive.buffer.bytes": 65_536,
                                    "max.partition.fetch.bytes": 8 << 20, "enable.auto.commit": False})
    consumer.assign([TopicPartition("large", 0, 0)])
    assert [message.value() for message in consumer.consume(len(values), 90)] == values
    consumer.close()


def test_no_secret_is_shown(tmp_path, nodes, authority):
    cluster = SecureCluster(tmp_path, 1, "SASL_SSL", "SSL")
    nodes += cluster.nodes
    broker, identity = cluster.brokers[0], authority.issue("node-1")
    key_lines = identity.key.read_text().splitlines()
    del broker.settings["ssl.keystore.location"]
    broker.settings |= {f"listener.name.client.{name}": value for name, value in identity.settings("PKCS12").items()}
    broker.settings |= {
        "listener.name.controller.ssl.keystore.key": " ".join(key_lines),
        "listener.name.controller.ssl.keystore.certificate.chain": identity.certificate.read_text().replace("\n", " "),
        "listener.name.mistyped.ssl.key.password": certificates.PASSWORD,
    }
    admin = admin_client(cluster.start())
    resource = ConfigResource("broker", "1")
    described = admin.describe_configs([resource])[resource].result(60)
    assert described["listener.name.client.plain.sasl.jaas.config"].is_sensitive
    assert described["listener.name.client.ssl.keystore.type"].value == "PKCS12"
    checked = check(broker)
    assert "listener.name.client.ssl.keystore.password=[hidden]" in checked.stdout
    # Without backslashes, the lines of a key become names of settings.
    unwrapped = check(broker, "listener.name.controller.ssl.keystore.key=" + "\n".join(key_lines))
    assert unwrapped.returncode == 1 and "backslash" in unwrapped.stderr
    shown = [broker.log_text(), broker.get("/metrics")[1], checked.stdout, checked.stderr, unwrapped.stderr,
             *(str(entry.value) + str(entry.synonyms) for entry in described.values())]
    for secret in ("-secret", key_lines[1]):
        assert not [text for text in shown if secret in text]


@pytest.mark.parametrize(("override", "message"), [
    ("ssl.keystore.location=/nonexistent", "listener CLIENT (SASL_SSL): ssl.keystore.location /nonexistent"),
    ("sasl.enabled.mechanisms=GSSAPI", "GSSAPI (Kerberos, Kafka's default) is not supported"),
    ("listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "
     'user_a="a";', "needs the options username and password"),
    ("authorizer.class.name=com.example.Authorizer", "authorizer.class.name is a security setting"),
    ("principal.builder.class=com.example.Builder", "principal.builder.class is a security setting"),
], ids=["store", "mechanism", "node-login", "authorizer", "principal-builder"])
def test_check_names_the_cause(tmp_path, override, message):
    checked = check(SecureCluster(tmp_path, 2).brokers[0], override)
    assert checked.returncode == 1 and message in checked.stderr, checked.stderr


def test_a_sasl_listener_asks_for_certificates_only_with_its_prefix(tmp_path, nodes):
    # All other tests of SASL_SSL have ssl.client.auth=required without the prefix, and no client certificate.
    cluster = SecureCluster(tmp_path, 1, "SASL_SSL", listener_name_client_ssl_client_auth="required")
    nodes += cluster.nodes
    broker = cluster.brokers[0]
    broker.start()
    wait_for("the broker", lambda: broker.get("/readyz")[0] == 200)
    with pytest.raises((OSError, wire.ConnectionClosed)):
        broker.connect()
    with secure.Access("SSL", "admin").open(broker.port) as connection:
        assert wire.api_versions(connection)
        # The certificate does not replace the login.
        with pytest.raises((OSError, wire.ConnectionClosed)):
            wire.metadata(connection, [])


def test_altering_the_key_store_to_its_own_path_reloads_it(tmp_path, nodes, authority):
    cluster = SecureCluster(tmp_path, 1, "SSL")
    nodes += cluster.nodes
    broker, admin = cluster.brokers[0], admin_client(cluster.start())
    path = secure.key_store(broker)

    def alter(name: str, value: object) -> None:
        entry = ConfigEntry(f"listener.name.client.{name}", str(value), incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("broker", "1", incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(60)

    def days_left() -> int:
        labels = '{listener="CLIENT",store="keystore",subject="CN=node-1"}'
        series = f"vltava_tls_certificate_expiry_timestamp_seconds{labels}"
        expiry = re.search(f"{re.escape(series)} (\\d+)", broker.get("/metrics", 30)[1])[1]
        return round((int(expiry) - time.time()) / 86_400)

    assert days_left() == 30
    os.replace(authority.issue("short-lived", "/CN=node-1", days=5).key_store(), path)
    alter("ssl.keystore.location", path)
    assert days_left() == 5

    path.write_text("damaged")
    wait_for("the broker to notice", lambda: broker.log_text().count("previous TLS certificates stay in use") >= 2)
    with pytest.raises(KafkaException, match="ssl.keystore.location"):
        alter("ssl.keystore.location", path)
    for name, value in (("ssl.keystore.location", tmp_path / "other"), ("ssl.client.auth", "none")):
        with pytest.raises(KafkaException, match="restart the broker"):
            alter(name, value)
    assert days_left() == 5 and cluster.live_brokers(broker) == [1]
