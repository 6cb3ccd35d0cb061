"""The broker and the Connect worker continue from the data of an earlier release after a power loss."""

import re
import struct

import pytest
from confluent_kafka import Consumer, ConsumerGroupType, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import wire
from harness.processes import wait_for
from harness.secure import Access
from harness.startup import rows
from upgrade import all_features
from upgrade.all_features import LINES, ORDERS, RELEASES, Installation
from upgrade.levels import finalize_and_restart

END_TXN = 26

pytestmark = pytest.mark.parametrize("release, stage", scope="module", argvalues=[
    *((release, "unfinalized") for release in RELEASES), *((release, "finalized") for release in RELEASES[1:]),
])


@pytest.fixture(scope="module")
def upgraded(release, stage, tmp_path_factory):
    """The tests share one broker, and each changes only its own topics."""
    installation = Installation.unpack(release, tmp_path_factory.mktemp("upgraded"))
    try:
        installation.cluster.start()
        if stage == "finalized":
            finalize_and_restart(installation.cluster)
        installation.cluster.wait_in_sync("orders", "payments")
        yield installation
    finally:
        installation.cluster.destroy()


def test_the_journal_restores_records_that_no_segment_holds(upgraded, release, tmp_path):
    segments = list(Installation.unpack(release, tmp_path).broker.data.glob("orders-0/*.log"))
    assert segments and not any(ORDERS[-1] in segment.read_bytes() for segment in segments)
    assert upgraded.values("orders") == ORDERS


def test_aborted_transactions_stay_hidden_and_open_ones_can_end_either_way(upgraded):
    written = [b"aborted", b"committed", b"open", b"abandoned", b"later"]
    assert upgraded.values("payments", "read_uncommitted") == written
    assert upgraded.values("payments") == [b"committed"]

    [transaction] = rows(upgraded.broker, "transactions", "describe", "open")
    assert transaction["state"] == "Ongoing"
    commit = wire.string("open") + struct.pack(">qh?", transaction["producer_id"], transaction["producer_epoch"], True)
    with upgraded.broker.connect() as connection:
        response = connection.call(END_TXN, 1, commit)
    assert (response.int32(), response.int16()) == (0, 0), "throttle time and error code"
    wait_for("the commit marker", lambda: upgraded.values("payments") == [b"committed", b"open"])
    payer = Consumer({**upgraded.client, "group.id": "payer"})
    assert payer.committed([TopicPartition("orders", 0)], 30)[0].offset == all_features.PENDING_OFFSET
    payer.close()

    upgraded.transactional_producer("abandoned")
    wait_for("the abort marker", lambda: upgraded.values("payments") == [b"committed", b"open", b"later"])


def test_a_static_member_of_a_kip_848_group_resumes_at_its_offset(upgraded):
    admin = AdminClient(upgraded.client)
    group = admin.describe_consumer_groups(["billing"])["billing"].result(30)
    assert group.type == ConsumerGroupType.CONSUMER
    [member] = group.members
    assert member.group_instance_id == "billing-1"
    assert member.assignment.topic_partitions == [TopicPartition("orders", 0)]

    consumer = Consumer({**upgraded.client, **all_features.STATIC_MEMBER})
    consumer.subscribe(["orders"])
    assert consumer.poll(30).value() == ORDERS[all_features.COMMITTED_OFFSET]
    consumer.close()


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
@pytest.mark.parametrize("user, expected", [("alice", None), ("bob", KafkaError.TOPIC_AUTHORIZATION_FAILED)])
def test_scram_users_log_in_and_acls_apply(upgraded, mechanism, user, expected):
    login = Access("SASL_PLAINTEXT", user, mechanism).librdkafka()
    producer = Producer({**upgraded.client, **login, "bootstrap.servers": upgraded.sasl_address})
    errors = []
    producer.produce("audit-log", b"entry", on_delivery=lambda error, _: errors.append(error and error.code()))
    producer.flush(30)
    assert errors == [expected]


def test_quotas_are_kept(upgraded):
    quota = {"user": "alice", "client_id": None, "quota": "producer_byte_rate", "limit": 1048576}
    assert rows(upgraded.broker, "quotas", "list") == [quota]


def test_a_source_and_a_sink_resume_without_repeating_a_line(upgraded):
    worker = upgraded.worker()
    source, sink, offsets = (worker.directory / name for name in ("input.txt", "output.txt", "offsets"))
    # Unpacking gave the file a new inode, which an upgrade would not do.
    patched, count = re.subn(r'("inode": ?)\d+', rf"\g<1>{source.stat().st_ino}", offsets.read_text())
    assert count == 1
    offsets.write_text(patched)
    with source.open("a") as file:
        file.write("third\n")
    try:
        worker.start(all_features.SOURCE, all_features.SINK)
        wait_for("the new line", lambda: sink.read_text().endswith("third\n"))
    finally:
        worker.kill()
    assert sink.read_text() == LINES + "third\n"


def test_an_exactly_once_source_finds_its_offset_in_the_topic(upgraded):
    worker = upgraded.worker(exactly_once=True)
    connector = {"name": "exactly-once", "config": all_features.EXACTLY_ONCE_SOURCE, "initial_state": "STOPPED"}
    try:
        assert worker.start().call("POST", "/connectors", connector)[0] == 201
        [stored] = worker.call("GET", "/connectors/exactly-once/offsets")[1]["offsets"]
    finally:
        worker.kill()
    assert (stored["partition"], stored["offset"]["position"]) == ({"filename": "input.txt"}, len(LINES))
