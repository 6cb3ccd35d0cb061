"""Data of each release opens whole, and feature levels change only when every node supports them."""

import json

import pytest
from confluent_kafka import Consumer, KafkaException, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from harness.history import read_all
from harness.processes import wait_for
from harness.startup import command, formation_id
from performance.growth.requests import Refused, retried, streams_heartbeat
from upgrade import archives, fixture
from upgrade.levels import finalize_and_restart, finalized

UNSUPPORTED_VERSION = 35
LEVELS_OF_DB78B2B = {
    "balancer.version": 1, "controller.version": 3, "eligible.leader.replicas.version": 1, "group.version": 1,
    "metadata.version": 30, "mirror.version": 2, "remote.storage.version": 2, "schema.version": 2,
    "security.version": 1, "share.state.version": 1, "share.version": 2, "storage.version": 1, "streams.version": 1,
    "transaction.version": 2,
}
LEVELS = {
    "db78b2b": LEVELS_OF_DB78B2B,
    "8ce3c53": LEVELS_OF_DB78B2B | {"balancer.version": 2, "controller.version": 4},
    "d3f33d2": LEVELS_OF_DB78B2B | {"balancer.version": 2, "controller.version": 5, "storage.version": 2},
    "284705e": LEVELS_OF_DB78B2B | {"balancer.version": 2, "controller.version": 5, "storage.version": 2},
}


@pytest.fixture
def release():
    return "d515edb"


@pytest.fixture(params=["stopped", "killed", "longest-topic-deleted"])
def upgraded(request, tmp_path, release):
    archives.unpack(release, tmp_path)
    cluster = fixture.single_broker(tmp_path / request.param)
    yield cluster.start()
    cluster.destroy()


def levels(broker):
    found = finalized(broker)
    return found["group.version"], found["transaction.version"]


def recorded(node):
    return (node.data / "meta.properties").read_text().splitlines()


def journal_files(node):
    return list(node.data.glob("vltava-journal-*"))


def assert_whole(cluster):
    broker = cluster.leader("events")
    last = fixture.EVENTS - 1
    assert fixture.send_event(broker, last) == ("NONE", last), "a retry must be recognized"
    assert read_all(cluster.bootstrap, "events", 1) == {(0, n): b"event %d" % n for n in range(fixture.EVENTS)}
    survivors = range((fixture.ROUNDS - 2) * fixture.KEYS, fixture.ROUNDS * fixture.KEYS)
    assert read_all(cluster.bootstrap, "table", 1) == {(0, n): b"value %d" % n for n in survivors}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": fixture.GROUP})
    assert consumer.committed([TopicPartition("events", 0)], 30)[0].offset == fixture.COMMITTED_OFFSET
    consumer.close()
    assert "12345" in command(broker, "configs", "describe", "topic", "events")
    assert "54321" in command(broker, "configs", "describe", "broker", "1")
    assert not cluster.topic(fixture.LONGEST_TOPIC)


def test_released_data_is_whole_before_and_after_the_logged_command(upgraded):
    (broker,) = upgraded.brokers
    assert_whole(upgraded)
    assert f"`vltava features upgrade --bootstrap-server {broker.address}`" in broker.log_text()
    command(broker, "features", "upgrade", "--dry-run")
    assert levels(broker) == (0, 0)
    quota = ("quotas", "set", "--user", "alice", "producer_byte_rate=1024")
    assert "`vltava features upgrade`" in command(broker, *quota, code=1)
    assert recorded(broker)[0] == "version=1", "the first release must still accept the directory"
    assert not journal_files(broker), "the first release would not replay a journal"

    command(broker, "features", "upgrade")
    command(broker, *quota)
    wait_for("the recorded levels", lambda: {"version=2", "feature.transaction.version=2"} <= set(recorded(broker)))
    broker.kill()
    assert_whole(upgraded.start())
    assert levels(broker) == (1, 2)
    assert "alice" in command(broker, "quotas", "list")
    # The first event rolls the fixture's old segment, and such a flush does not use the journal.
    for sequence in (fixture.EVENTS, fixture.EVENTS + 1):
        assert fixture.send_event(broker, sequence) == ("NONE", sequence)
    wait_for("the journal", lambda: len(journal_files(broker)) == 2)


@pytest.mark.parametrize("release", ["865f5ab"])
def test_data_of_the_second_release_is_whole_and_gains_a_formation_id(upgraded):
    (broker,) = upgraded.brokers
    assert_whole(upgraded)
    pending = ("balancer.version, controller.version, mirror.version, remote.storage.version, schema.version, "
               "security.version, share.state.version, share.version, storage.version, streams.version")
    assert f"the upgrade is not finalized ({pending})" in broker.log_text()
    assert formation_id(broker) is None
    command(broker, "features", "upgrade")
    gained = formation_id(broker)
    assert gained is not None
    assert "cannot be downgraded" in command(broker, "features", "downgrade", "controller.version=1", code=1)
    broker.kill()
    assert_whole(upgraded.start())
    assert formation_id(broker) == gained


@pytest.mark.parametrize("release", ["b2f62a8"])
def test_data_of_the_third_release_is_whole_and_keeps_its_formation_id(upgraded, release, tmp_path):
    (broker,) = upgraded.brokers
    archives.unpack(release, tmp_path / "released")
    (released,) = fixture.single_broker(tmp_path / "released" / upgraded.directory.name).brokers
    assert_whole(upgraded)
    assert finalized(broker)["controller.version"] == 2
    assert set(recorded(released)) <= set(recorded(broker)), "the release must still accept the directory"
    assert formation_id(broker) == formation_id(released) is not None
    unknown_to_the_release = [
        "quotas set --user carol controller_mutation_rate=5",
        "configs set broker default max.decompressed.message.bytes=9000000",
        "topics create limited --config max.decompressed.message.bytes=9000000",
    ]
    for line in unknown_to_the_release:
        assert "needs controller.version 3" in command(broker, *line.split(), code=1)

    finalize_and_restart(upgraded)
    for line in unknown_to_the_release:
        command(broker, *line.split())
    assert_whole(upgraded)
    assert formation_id(broker) == formation_id(released)
    assert fixture.send_event(broker, fixture.EVENTS) == ("NONE", fixture.EVENTS)


@pytest.mark.parametrize("release", LEVELS)
def test_data_of_a_later_release_is_whole_and_keeps_its_levels(upgraded, release, tmp_path):
    (broker,) = upgraded.brokers
    archives.unpack(release, tmp_path / "released")
    (released,) = fixture.single_broker(tmp_path / "released" / upgraded.directory.name).brokers
    assert_whole(upgraded)
    assert {name: level for name, level in finalized(broker).items() if level} == LEVELS[release]
    assert set(recorded(released)) <= set(recorded(broker)), "the release must still accept the directory"

    finalize_and_restart(upgraded)
    assert_whole(upgraded)
    assert formation_id(broker) == formation_id(released) is not None
    assert fixture.send_event(broker, fixture.EVENTS) == ("NONE", fixture.EVENTS)


def test_levels_change_only_while_every_node_reports_support(make_cluster):
    cluster = make_cluster(2, separate_controller=True)
    first, second = cluster.brokers
    assert levels(first) == (1, 2)
    wait_for("the recorded levels", lambda: all("version=2" in recorded(node) for node in cluster.nodes))
    assert "cannot be disabled" in command(first, "features", "downgrade", "group.version=0", code=1)
    command(first, "features", "downgrade", "transaction.version=1")
    second.stop()
    assert "Node 2 did not report" in command(first, "features", "upgrade", code=1)
    assert levels(first) == (1, 1)
    cluster.start()
    command(first, "features", "upgrade")
    wait_for("the new level", lambda: levels(second) == (1, 2))


@pytest.mark.parametrize("upgraded", ["stopped"], indirect=True)
def test_the_consumer_protocol_waits_for_its_feature_level(upgraded):
    def first_message():
        consumer = Consumer({"bootstrap.servers": upgraded.bootstrap, "group.id": "new", "group.protocol": "consumer",
                             "auto.offset.reset": "earliest"})
        try:
            consumer.subscribe(["events"])
            return consumer.poll(30)
        finally:
            consumer.close()

    (broker,) = upgraded.brokers
    assert "version not supported" in first_message().error().str()
    assert "new" not in {row["group"] for row in json.loads(command(broker, "groups", "list", "-o", "json"))}
    command(broker, "features", "upgrade")
    assert first_message().value() == b"event 0"


@pytest.mark.parametrize("release", ["d515edb", "865f5ab"])
@pytest.mark.parametrize("upgraded", ["stopped"], indirect=True)
def test_share_groups_wait_for_their_feature_level(upgraded):
    def first_value():
        with ShareConsumer({"bootstrap.servers": upgraded.bootstrap, "group.id": "new"}) as consumer:
            consumer.subscribe(["events"])
            return wait_for("a record", lambda: consumer.poll(0.2))[0].value()

    (broker,) = upgraded.brokers
    with pytest.raises(KafkaException, match="(?i)version"):
        first_value()
    assert "new" not in {row["group"] for row in json.loads(command(broker, "groups", "list", "-o", "json"))}
    command(broker, "features", "upgrade")
    admin = AdminClient({"bootstrap.servers": upgraded.bootstrap})
    reset = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    (altered,) = admin.incremental_alter_configs([ConfigResource("group", "new", incremental_configs=[reset])]).values()
    altered.result(30)
    assert first_value() == b"event 0"
    assert "cannot be d" in command(broker, "features", "downgrade", "share.version=0", code=1)


@pytest.mark.parametrize("release", ["b2f62a8"])
@pytest.mark.parametrize("upgraded", ["stopped"], indirect=True)
def test_streams_groups_wait_for_their_feature_level(upgraded):
    def join():
        with broker.connect() as connection:
            retried(lambda: streams_heartbeat(connection, "new", "member", 0, subtopologies=1))

    (broker,) = upgraded.brokers
    with pytest.raises(Refused) as refusal:
        join()
    assert refusal.value.code == UNSUPPORTED_VERSION
    assert "new" not in {row["group"] for row in json.loads(command(broker, "groups", "list", "-o", "json"))}
    command(broker, "features", "upgrade")
    join()
    assert "cannot be d" in command(broker, "features", "downgrade", "streams.version=0", code=1)
