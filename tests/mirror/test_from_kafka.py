"""A migration from Apache Kafka, with a broker killed on each side."""

import json

import pytest
from confluent_kafka import TIMESTAMP_CREATE_TIME, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from mirroring import (
    TIMEOUT, commit, committed, consumer, create, drain, producer, purge, read, run,
    wait_status, write,
)
from sources import ZooKeeperCluster, jars

from harness.kafka import KafkaCluster
from harness.processes import REPLICATED


def transact(client, rounds):
    for number in range(rounds):
        client.begin_transaction()
        write(client, "payments", 10)
        (client.abort_transaction if number % 2 else client.commit_transaction)(TIMEOUT)


def test_records_transactions_and_groups_keep_their_offsets(start):
    # A killed Kafka broker forgets the deletions since its last checkpoint.
    kafka = start(KafkaCluster, jars=jars("4.4"), log_retention_ms="-1", log_initial_task_delay_ms="0",
                  log_flush_start_offset_checkpoint_interval_ms="200")
    vltava = start(brokers=3, **REPLICATED)
    for name in ["orders", "payments", "emptied"]:
        create(kafka, name)
    plain, transactional = producer(kafka), producer(kafka, "payer")
    write(plain, "orders", 100)
    write(plain, "emptied", 30)
    transact(transactional, 3)
    purge(kafka, "orders", 7)
    purge(kafka, "emptied", 30)

    findings = json.loads(run(vltava, f"mirror create m --source {kafka.bootstrap} --dry-run").stdout)
    verdicts = {(row["kind"], row["name"], row["carries_over"]) for row in findings}
    assert {("topic", "orders", True), ("transactional ids", "payer", False), ("space", "", True)} <= verdicts
    assert json.loads(run(vltava, "mirror list").stdout) == []

    run(vltava, f"mirror create m --source {kafka.bootstrap}")
    wait_status(vltava, "orders", end_offset=100)
    assert write(producer(vltava), "orders", 1) == ["POLICY_VIOLATION"]
    leader = vltava.leader("payments")
    leader.kill()
    transact(transactional, 3)
    vltava.start(TIMEOUT)
    kafka.brokers[0].kill()
    wait_status(vltava, "orders", state="failing")
    kafka.start()
    write(plain, "orders", 100)
    run(vltava, "mirror status m --wait")
    assert [row["result"] for row in json.loads(run(vltava, "mirror verify m").stdout)] == ["equal"] * 3

    commit(kafka, "billing", "orders", 150)
    run(vltava, "mirror promote m --yes --quiet-period 1")
    for name, isolation, count in [
        ("orders", "read_committed", 193), ("payments", "read_committed", 40), ("payments", "read_uncommitted", 60),
    ]:
        copied = read(vltava, name, isolation)
        assert len(copied) == count and copied == read(kafka, name, isolation)
    group = consumer(vltava, "billing")
    group.subscribe(["orders"])
    assert list(drain(group)) == list(range(150, 200))
    assert write(producer(vltava), "emptied", 1) == [30]
    configs = json.loads(run(vltava, "configs describe topic orders").stdout)
    assert any({"retention.ms", "-1"} <= set(map(str, row.values())) for row in configs)


@pytest.mark.long
def test_kafka_2_8_with_old_message_formats(start):
    kafka, vltava = start(ZooKeeperCluster), start()
    formats = {"format-0": "0.9.0", "format-1": "0.10.2", "format-2": "2.8"}

    def write_with_each_codec(topic):
        for codec in ["none", "gzip", "snappy", "lz4"]:
            client = Producer({"bootstrap.servers": kafka.bootstrap, "compression.type": codec})
            for number in range(25):
                client.produce(topic, b"value %d " % number * 20 if number else None, codec if number % 2 else None)
            assert client.flush(TIMEOUT) == 0

    for magic, (topic, version) in enumerate(formats.items()):
        create(kafka, topic, configs={"message.format.version": version})
        write_with_each_codec(topic)
        assert next(kafka.brokers[0].data.glob(f"{topic}-0/*.log")).read_bytes()[16] == magic
    transact(producer(kafka, "payer"), 3)
    assert "message.format.version" in run(vltava, f"mirror create m --source {kafka.bootstrap} --dry-run").stdout
    run(vltava, f"mirror create m --source {kafka.bootstrap}")
    run(vltava, "mirror status m --wait")
    # A new leader compares its converted last batch with the source's message.
    vltava.brokers[0].kill()
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    upgrade = ConfigEntry("message.format.version", "2.8", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", "format-1", incremental_configs=[upgrade])
    admin.incremental_alter_configs([resource])[resource].result(TIMEOUT)
    for topic in formats:
        write_with_each_codec(topic)
    commit(kafka, "billing", "format-0", 30)
    vltava.start(TIMEOUT)
    run(vltava, "mirror status m --wait")
    assert [row["result"] for row in json.loads(run(vltava, "mirror verify m").stdout)] == ["equal"] * 4
    run(vltava, "mirror promote m --yes --quiet-period 1")
    for topic, count in [*((topic, 200) for topic in formats), ("payments", 20)]:
        copied, original = read(vltava, topic), read(kafka, topic)
        if topic == "format-0":
            # It has no timestamps, which format 2 writes as -1.
            original = {offset: ((TIMESTAMP_CREATE_TIME, -1), *rest) for offset, (_, *rest) in original.items()}
        assert len(copied) == count and copied == original
    assert committed(vltava, "billing", "format-0") == 30
    assert write(producer(vltava), "format-0", 1) == [200]
