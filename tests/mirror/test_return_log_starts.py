"""Kafka never reads the history that a return has skipped, whichever replica leads and however its first start ends."""

import re
import shlex
import subprocess

import pytest
from audit import Client
from mirroring import TIMEOUT, run
from resources import Member, Topic
from sources import jars

from harness.certificates import Authority
from harness.kafka import java_command
from harness.processes import free_ports, replicated_on, wait_for
from harness.takeover import checksums
from harness.topics import consume, create_topic, produce
from harness.way_back import convert, properties_file, return_to_kafka, returned

pytestmark = pytest.mark.long

OFFSETS = "__consumer_offsets"
SETTINGS = {"offsets_topic_num_partitions": "1", "group_initial_rebalance_delay_ms": "0"}


def write_history_that_kafka_refuses(vltava):
    """One group changes its protocol. Returns a member of another."""
    client = Client(vltava)
    topic = Topic(client, "orders").create()
    client.require("FindCoordinator", 1, Key="any")
    client.require("LeaveGroup", **Member(client, "changed", topic).stable().committed().leave())
    member = Member(client, "changed", topic).consuming().committed()
    # The group's last records then follow the classic tombstone, so Kafka can load the compacted log.
    client.require("ConsumerGroupHeartbeat", **member.identity() | {"MemberEpoch": -1})
    return Member(client, "bystander", topic).committed()


def offsets(cluster):
    return [cluster.committed(group) for group in ["changed", "bystander"]]


def segments(node):
    return sorted((node.data / f"{OFFSETS}-0").glob("*.log"))


def test_a_failed_first_start_of_kafka_loses_no_group_and_the_note_restores_log_starts(new_cluster, adopt, tmp_path):
    vltava, identity = new_cluster(1, **SETTINGS), Authority(tmp_path / "tls").issue("node")
    (node,), (port,) = vltava.brokers, free_ports(1)
    node.settings["listeners"] += f",SSL://127.0.0.1:{port}"
    node.settings["listener.security.protocol.map"] += ",SSL:SSL"
    node.settings |= identity.settings()
    write_history_that_kafka_refuses(vltava.start())
    create_topic(vltava, "trimmed")
    produce(vltava, "trimmed", [{"value": b"x"}] * 100)
    assert "kafka-delete-records" not in return_to_kafka(node, "--to", "4.4", "--dry-run")
    client = Client(vltava)
    client.require("DeleteRecords", Topics=Topic(client, "trimmed").partition(Offset=40))
    before = offsets(vltava)
    vltava.stop()
    originals, history = checksums(vltava), segments(node)
    convert(vltava)
    assert not any(it.exists() for it in history)
    # As a Kafka that fails before the return is final.
    for checkpoint in node.data.glob("*-checkpoint"):
        checkpoint.write_text("0\n0\n")
    return_to_kafka(node, "--undo")
    assert checksums(vltava) == originals

    (said,) = convert(vltava)
    kafka = adopt(returned(vltava, jars("4.4")))
    key_store = identity.key_store()
    key_store.rename(tmp_path / "away")
    kafka.brokers[0].start()
    assert kafka.brokers[0].process.wait(2 * TIMEOUT) != 0
    assert "trimmed" not in (node.data / "log-start-offset-checkpoint").read_text()
    (tmp_path / "away").rename(key_store)
    assert offsets(kafka.start()) == before

    (command,) = re.findall("`kafka-delete-records.sh ([^`]*)`", said)
    tool = java_command("org.apache.kafka.tools.DeleteRecordsCommand", *shlex.split(command))
    subprocess.run(tool, cwd=properties_file(node).parent, timeout=2 * TIMEOUT, check=True)
    assert [it.offset() for it in consume(kafka, "trimmed")] == list(range(40, 100))


def test_a_replica_that_has_missed_a_compaction_can_become_the_coordinator(new_cluster, adopt):
    vltava = new_cluster(3, **SETTINGS, **replicated_on(3), log_cleaner_backoff_ms="200").start()
    bystander = write_history_that_kafka_refuses(vltava)
    vltava.wait_in_sync(OFFSETS)
    stale = vltava.broker(vltava.topic(OFFSETS)[0]["replicas"][0])
    stale.stop()
    run(vltava, f"configs set topic {OFFSETS} segment.ms=500 min.cleanable.dirty.ratio=0.01")
    before = offsets(vltava)

    def is_compacted():
        # A new record rolls the segment. Only the record of the classic group names this assignor.
        bystander.committed()
        try:
            return not any(b"range" in it.read_bytes() for node in vltava.others(stale) for it in segments(node))
        except FileNotFoundError:
            return False

    wait_for("the compaction", is_compacted, TIMEOUT, 0.6)
    run(vltava, f"configs unset topic {OFFSETS} segment.ms min.cleanable.dirty.ratio")
    vltava.stop()
    assert b"range" in segments(stale)[0].read_bytes()
    convert(vltava)

    kafka = adopt(returned(vltava, jars("4.4"))).start()
    kafka.wait_in_sync(OFFSETS, timeout=2 * TIMEOUT)
    partitions = [{"Topic": OFFSETS, "Partitions": [0]}]
    Client(kafka).ask(kafka.brokers[0], "ElectLeaders", ElectionType=0, TopicPartitions=partitions)
    wait_for("the election", lambda: all(kafka.topic_as_known_by(it, OFFSETS)[0]["leader"] == stale.node_id
                                         for it in kafka.brokers), TIMEOUT)
    assert offsets(kafka) == before
