"""The audit log, and ACLs across a restart. tests/differential compares the decisions of every API with Kafka's."""

import json
import struct

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from harness import wire
from harness.processes import REPLICATED, Cluster, free_ports, wait_for

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
SECRET = "correct-horse"


def results(futures):
    return [future.result(60) for future in futures.values()]


def deny_everyone(admin, prefix):
    results(admin.create_acls([AclBinding(
        ResourceType.TOPIC, prefix, ResourcePatternType.PREFIXED, "User:*", "*", AclOperation.ALL,
        AclPermissionType.DENY,
    )]))


def alter_config(admin, resource_type, name, key, value):
    entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
    results(admin.incremental_alter_configs([ConfigResource(resource_type, name, incremental_configs=[entry])]))


def describe(broker, *topics):
    with broker.connect() as connection:
        return wire.metadata(connection, list(topics))["topics"]


def events(file):
    return [json.loads(line) for line in file.read_text().splitlines()]


def test_a_restarted_broker_knows_the_acls_that_it_missed_before_it_serves(tmp_path, nodes):
    cluster = Cluster(tmp_path, 3, **AUTHORIZER, **REPLICATED)
    nodes += cluster.nodes
    late = cluster.start().others(cluster.broker(cluster.controller()))[0]
    admin = AdminClient({"bootstrap.servers": cluster.others(late)[0].address})
    results(admin.create_topics([NewTopic("secret", 1, 3), NewTopic("public", 1, 3)]))
    wait_for("the topics", lambda: all(describe(late, "secret", "public").values()))
    late.stop()
    deny_everyone(admin, "secret")

    late.start()
    first = wait_for("a first response", lambda: describe(late, "secret", "public"), interval=0.001)
    assert first["public"] and not first["secret"]


def test_the_audit_log_has_logins_denials_and_changes_and_no_secrets(tmp_path, nodes, monkeypatch):
    monkeypatch.setenv("VLTAVA_LOG", "warn")
    file, (port,) = tmp_path / "audit.log", free_ports(1)
    cluster = Cluster(tmp_path, 1, **AUTHORIZER, vltava_audit_log_file=str(file), sasl_enabled_mechanisms="PLAIN")
    (broker,) = cluster.brokers
    nodes.append(broker)
    broker.settings["listeners"] += f",USERS://127.0.0.1:{port}"
    broker.settings["listener.security.protocol.map"] += ",USERS:SASL_PLAINTEXT"
    broker.settings["listener.name.users.plain.sasl.jaas.config"] = (
        f'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="{SECRET}";'
    )
    cluster.start()
    admin = AdminClient({
        "bootstrap.servers": f"127.0.0.1:{port}", "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
        "sasl.username": "alice", "sasl.password": SECRET, "client.id": "console",
    })
    results(admin.create_topics([NewTopic("orders", 1, 1)]))
    results(admin.create_topics([NewTopic("only-validated", 1, 1)], validate_only=True))
    alter_config(admin, ResourceType.TOPIC, "orders", "retention.ms", "1000")
    with pytest.raises(KafkaException):
        alter_config(admin, ResourceType.TOPIC, "orders", "ssl.key.password", SECRET)
    credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
    results(admin.alter_user_scram_credentials([UserScramCredentialUpsertion("bob", credential, SECRET.encode())]))
    deny_everyone(admin, "orders")
    with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
        results(admin.create_partitions([NewPartitions("orders", 2)]))
    forged = 'orders"}\n{"message":"forged\x1b[2J'
    describe(broker, forged, "orders" * 5000)
    broker.kill()

    logged = events(file)
    changes = [event for event in logged if "change" in event]
    assert [(event["change"], event["outcome"]) for event in changes] == [
        ("create topic orders", "OK"),
        ("alter configs of topic orders: set retention.ms=1000", "OK"),
        ("alter configs of topic orders: set ssl.key.password", "INVALID_CONFIG"),
        ("set the SCRAM-SHA-256 credential of user bob", "OK"),
        ("create ACL DENY ALL on TOPIC:PREFIXED:orders for User:* from *", "OK"),
        ("expand topic orders to 2 partitions", "TOPIC_AUTHORIZATION_FAILED"),
    ]
    assert {(event["principal"], event["listener"], event["client_id"]) for event in changes} == {
        ("User:alice", "USERS", "console")
    }
    denials = [event for event in logged if event["message"] == "denied"]
    assert [(event["principal"], event["api"], event["resource"]) for event in denials] == [
        ("User:alice", "CreatePartitions", "orders"),
        ("User:ANONYMOUS", "Metadata", forged),
        ("User:ANONYMOUS", "Metadata", ("orders" * 5000)[:1024] + "…"),
    ]
    assert denials[0]["reason"] == "the ACL DENY ALL on TOPIC:PREFIXED:orders for User:* from *"
    assert denials[0]["peer"].startswith("127.0.0.1:")
    assert any(event.get("mechanism") == "PLAIN" and event.get("principal") == "User:alice" for event in logged)
    assert SECRET not in file.read_text() + broker.log_text()
    assert '"target":"audit"' not in broker.log_text()


@pytest.mark.long
def test_a_flood_of_denials_is_bounded_and_hides_no_change(tmp_path, nodes):
    file = tmp_path / "audit" / "audit.log"
    file.parent.mkdir()
    cluster = Cluster(tmp_path, 1, **AUTHORIZER, vltava_audit_log_file=str(file), vltava_audit_log_max_bytes="65536",
                      vltava_audit_log_max_files="3")
    nodes += cluster.nodes
    broker = cluster.start().brokers[0]
    admin = AdminClient({"bootstrap.servers": broker.address})
    deny_everyone(admin, "denied")
    names = [f"denied-{index}" for index in range(40_000)]
    with broker.connect(120) as connection:
        connection.call(wire.METADATA, 1, struct.pack(">i", len(names)) + b"".join(map(wire.string, names)))
    results(admin.create_topics([NewTopic("orders", 1, 1)]))
    assert events(file)[-1]["change"] == "create topic orders"

    def dropped():
        describe(broker, "denied")
        return [event["dropped"] for each in file.parent.iterdir() for event in events(each) if "dropped" in event]

    assert wait_for("a count of dropped events", dropped)
    assert sorted(each.name for each in file.parent.iterdir()) == ["audit.log", "audit.log.1", "audit.log.2"]
    assert all(each.stat().st_size <= 65536 for each in file.parent.iterdir())


def test_an_audit_log_that_cannot_be_written_stops_the_start(tmp_path, nodes):
    (broker,) = Cluster(tmp_path, 1, vltava_audit_log_file=str(tmp_path / "missing" / "audit.log")).brokers
    nodes.append(broker)
    broker.start()
    assert broker.process.wait(60) != 0
    assert "vltava.audit.log.file: cannot write to" in broker.log_text()
    assert "No such file or directory" in broker.log_text()
