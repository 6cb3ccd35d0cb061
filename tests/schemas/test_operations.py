"""The registry's topic, ports, metrics and feature level."""

import json
import os
import re
import socket
import subprocess
import urllib.request
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from harness.processes import binary, free_ports, wait_for
from harness.startup import command
from harness.topics import create_topic, produce
from schemas.rest import Registry, record
from schemas.tools import attempt, failure, success
from schemas.topics import configure, read
from upgrade import archives, fixture


def test_reads_create_nothing_and_a_copied_topic_keeps_its_ids(new_cluster):
    cluster = new_cluster().start()
    registry = Registry(cluster.brokers[0])
    assert (registry.get("/subjects"), registry.get("/mode")) == ([], {"mode": "READWRITE"})
    assert registry.refusal("POST", "/subjects/s/versions", {"schema": "{"}).code == 42201
    assert not cluster.topic("_schemas")

    create_topic(cluster, "_schemas")
    produce(cluster, "_schemas", [
        {"key": '{"keytype":"NOOP","magic":0}', "value": None},
        {"key": '{"keytype":"SCHEMA","subject":"s","version":4,"magic":1}',
         "value": json.dumps({"subject": "s", "version": 4, "id": 100_001, "deleted": False} | record("R"))},
        {"key": '{"keytype":"CONFIG","subject":null,"magic":0}', "value": '{"compatibilityLevel":"FULL"}'},
        {"key": "stray", "value": "text"},
    ])
    wait_for("a read that nobody asked for", lambda: "skipped a record" in registry.broker.log_text(), 60)
    assert registry.register("s", record("R")) == 100_001
    assert registry.get("/config") == {"compatibilityLevel": "FULL"}
    assert registry.register("s", record("R", "a")) == 100_002
    last = read(cluster, "_schemas")[-1]
    assert last.key() == b'{"keytype":"SCHEMA","subject":"s","version":5,"magic":1}'
    assert json.loads(last.value()) == registry.get("/subjects/s/versions/5") | {"deleted": False}

    metrics = cluster.brokers[0].get("/metrics", 60)[1]
    assert "vltava_schema_registry_versions 2\n" in metrics and "vltava_schema_registry_skipped_records 1\n" in metrics
    manual = (Path(__file__).parents[2] / "docs/develop/schemas.md").read_text()
    name = r"(vltava_schema_registry_\w+)"
    assert set(re.findall(f"# TYPE {name}", metrics)) == set(re.findall(name, manual))

    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
        admin.delete_topics(["_schemas"])["_schemas"].result(60)
    tool = [binary(), "kafka-topics", "--bootstrap-server", cluster.bootstrap, "--delete", "--topic", "_schemas"]
    done = subprocess.run(tool, capture_output=True, text=True, timeout=120)
    assert done.returncode == 1 and "vltava.schema.registry.deletable=true" in done.stdout + done.stderr
    assert registry.get("/subjects") == ["s"] and "has lost" not in attempt(cluster, "doctor").stdout
    assert "--delete-schemas" in failure(cluster, "topics", "delete", "_schemas")
    success(cluster, "topics", "delete", "_schemas", "--delete-schemas")
    wait_for("the error", lambda: "_schemas was deleted with the ids up to 100002" in registry.broker.log_text())
    assert registry.get("/subjects") == []


def test_no_change_of_the_topic_may_lose_schemas(new_cluster):
    cluster = new_cluster(num_partitions="3").start()
    refusal = "one partition and cleanup.policy=compact"
    for option in ("--partitions=2", "--config=cleanup.policy=delete"):
        assert refusal in failure(cluster, "topics", "create", "_schemas", option)
    success(cluster, "topics", "create", "_schemas")
    assert refusal in failure(cluster, "topics", "grow", "_schemas", "--partitions=2")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for operation, value in {"SET": "compact,delete", "APPEND": "delete", "SUBTRACT": "compact", "DELETE": ""}.items():
        entry = ConfigEntry("cleanup.policy", value, incremental_operation=AlterConfigOpType[operation])
        resource = ConfigResource("topic", "_schemas", incremental_configs=[entry])
        with pytest.raises(KafkaException, match=refusal):
            admin.incremental_alter_configs([resource])[resource].result(60)
    assert Registry(cluster.brokers[0]).register("s", record("R")) == 1


def with_registry(cluster):
    broker = cluster.brokers[0]
    broker.stop()
    broker.settings["vltava.schema.registry.listener"] = "127.0.0.1:0"
    cluster.start()
    return Registry(broker)


@pytest.mark.long
def test_an_older_topic_with_several_partitions_is_reported(new_cluster):
    cluster = new_cluster(vltava_schema_registry_listener="").start()
    create_topic(cluster, "_schemas", 2)
    registry = with_registry(cluster)
    assert "several partitions" in failure(cluster, "schemas", "list")
    assert "several partitions" in attempt(cluster, "doctor").stdout
    wait_for("the warning", lambda: "cannot read _schemas: _schemas has several" in registry.broker.log_text(), 60)


def test_an_older_topic_that_lost_records_is_reported_and_their_ids_stay_taken(new_cluster):
    cluster = new_cluster(vltava_schema_registry_listener="").start()
    create_topic(cluster, "_schemas")
    produce(cluster, "_schemas", [{"key": "lost"}] * 3)
    admin, start = AdminClient({"bootstrap.servers": cluster.bootstrap}), TopicPartition("_schemas", 0, 3)
    admin.delete_records([start])[start].result(60)
    registry = with_registry(cluster)
    assert "retention deletes the schemas" in attempt(cluster, "doctor").stdout
    assert "cleanup.policy=compact" in registry.refusal("POST", "/subjects/s/versions", record("R")).message
    configure(cluster, "_schemas", {"cleanup.policy": "compact"})
    assert registry.register("s", record("R")) == 4
    assert "lost its first 3 records" in attempt(cluster, "doctor").stdout
    wait_for("the error", lambda: "lost its first 3 records" in registry.broker.log_text())


def test_an_upgraded_cluster_writes_nothing_new_until_it_is_finalized(tmp_path):
    archives.unpack("865f5ab", tmp_path)
    cluster = fixture.single_broker(tmp_path / "stopped")
    (broker,) = cluster.brokers
    broker.settings["vltava.schema.registry.listener"] = "127.0.0.1:0"
    try:
        cluster.start()
        registry, validation = Registry(broker), {"vltava.value.schema.validation": "true"}
        assert "vltava features upgrade" in registry.refusal("POST", "/subjects/s/versions", record("R")).message
        for configs in (validation, {"confluent.key.schema.validation": "true"},
                        {"vltava.schema.registry.deletable": "true"}):
            with pytest.raises(KafkaException, match="vltava features upgrade"):
                configure(cluster, "events", configs)
        command(broker, "features", "upgrade")
        configure(cluster, "events", validation)
        assert registry.register("s", record("R")) == 1
    finally:
        cluster.destroy()


def test_a_taken_port_is_a_warning_and_is_not_reported_to_tools(new_cluster):
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        broker = new_cluster(vltava_schema_registry_listener=address).start().brokers[0]
    wait_for("the warning", lambda: f"the schema registry is not served at {address}" in broker.log_text())
    admin, resource = AdminClient({"bootstrap.servers": broker.address}), ConfigResource("broker", "1")
    assert not admin.describe_configs([resource])[resource].result(60)["vltava.schema.registry.listener"].value


def test_a_local_cluster_moves_its_registry_off_a_taken_port(tmp_path):
    output = tmp_path / "output"
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        for number in range(5):
            with output.open("w") as file:
                process = subprocess.Popen(
                    [binary(), "cluster", "--brokers=1", f"--data-dir={tmp_path}/{number}",
                     f"--base-port={free_ports(1)[0]}", f"--schema-registry-port={port}"],
                    stdout=file, stderr=file, env=os.environ | {"NO_COLOR": "1"})
            wait_for("the addresses", lambda p=process: "console at" in output.read_text() or p.poll() is not None, 90)
            if process.poll() is None:
                break
    try:
        assert f"the schema registry cannot use port {port}" in output.read_text()
        url = re.search(r"schema registry at (http://[\d.:]+)", output.read_text())[1]
        with urllib.request.urlopen(f"{url}/subjects", timeout=60) as response:
            assert json.load(response) == []
    finally:
        process.terminate()
        process.wait(60)


def test_a_copied_id_stays_taken_if_unreadable_and_is_not_served_if_ambiguous(new_cluster):
    cluster = new_cluster().start()
    registry = Registry(cluster.brokers[0])
    create_topic(cluster, "_schemas", cleanup_policy="compact")
    copied = {"own": record("Own") | {"id": 1}, "clash": {"id": 1},
              "deep": {"id": 7, "metadata": {"a": json.loads("[" * 130 + "]" * 130)}},
              "reserved": {"id": 5, "metadata": {"a": {"$serde_json::private::RawValue": "0"}}}}
    produce(cluster, "_schemas", [{"key": json.dumps({"keytype": "SCHEMA", "subject": subject, "version": 1}),
                                   "value": json.dumps(record("R") | value)} for subject, value in copied.items()])
    assert registry.register("next", record("Next")) == 8
    assert registry.get("/subjects") == ["clash", "next", "own"]
    wait_for("the warning", lambda: "gives the id 1 to different schemas" in registry.broker.log_text())
    for path in ("/schemas/ids/1", "/schemas/ids/1/schema"):
        assert "different schemas" in registry.refusal("GET", path).message
    assert registry.get("/schemas/ids/1/subjects") == ["clash", "own"]
    registry.erase("clash")
    assert registry.get("/schemas/ids/1/schema")["name"] == "Own"


@pytest.mark.long
def test_a_copy_is_refused_once_a_schema_is_registered_here(new_cluster):
    source, target = new_cluster().start(), new_cluster().start()
    registry = Registry(target.brokers[0])
    Registry(source.brokers[0]).register("copied", record("Copied"))
    registry.call("PUT", "/config", {"compatibility": "FULL"})
    for message in read(source, "_schemas"):
        produce(target, "_schemas", [{"key": message.key(), "value": message.value()}])
    assert registry.register("s", record("Here")) == Registry(source.brokers[0]).register("s", record("There")) == 2

    target.brokers[0].stop()
    target.start()
    last = read(source, "_schemas")[-1]
    with pytest.raises(AssertionError, match="POLICY_VIOLATION"):
        produce(target, "_schemas", [{"key": last.key(), "value": last.value()}])
    assert registry.get("/schemas/ids/2/schema")["name"] == "Here"
