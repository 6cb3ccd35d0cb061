"""The same steps on Vltava, and on Apache Kafka with the LocalTieredStorage of its tests."""

import time

import pytest
from confluent_kafka import KafkaException, TopicPartition
from tiering import EARLIEST_LOCAL, LATEST_TIERED, MIB, Topic

from harness.kafka import KafkaCluster
from harness.processes import running, wait_for
from harness.startup import refusal
from harness.takeover import checksums, successor
from harness.topics import consume, produce

CONFIGS = [
    {"cleanup.policy": "compact"},
    {"cleanup.policy": "compact,delete"},
    {"cleanup.policy": ""},
    {"retention.bytes": 1000},
    {"retention.bytes": 0},
    {"retention.bytes": 1000, "local.retention.bytes": -1},
    {"retention.ms": 1000, "local.retention.ms": 2000},
    {"retention.ms": 1000, "local.retention.ms": -1},
    {"retention.ms": -1, "local.retention.ms": -1},
    {"local.retention.ms": -3},
    {"remote.log.copy.disable": "true"},
    {"remote.log.copy.disable": "true", "local.retention.bytes": -2},
    {"remote.log.copy.disable": "true", "local.retention.bytes": -2, "local.retention.ms": 5},
    {"remote.copy.lag.bytes": 2 * MIB},
    {"remote.copy.lag.ms": 2000, "local.retention.ms": 1000},
    {"remote.storage.enable": "false"},
    {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true", "cleanup.policy": "compact"},
]

INTENDED = {
    # Kafka still names a record that it has deleted from the store.
    "deleted below 11: -5": (0, -1, -1, -1),
    # Kafka says that it does not know the offset.
    "nothing uploaded: -6": (0, -1, 0, 0),
}


def outcome(action, *arguments, **settings):
    try:
        action(*arguments, **settings)
    except KafkaException as error:
        return error.args[0].name(), error.args[0].str()
    return None


def config_errors(cluster):
    for index, configs in enumerate(CONFIGS):
        yield f"create {configs}", outcome(Topic, cluster, f"created-{index}", **configs)
        yield f"alter {configs}", outcome(Topic(cluster, f"altered-{index}").alter, **configs)


def offsets(cluster):
    topic = Topic(cluster, retention_ms=-1, remote_storage_enable="false")

    def lookups(stage):
        # Kafka applies a change in its next round of tasks.
        time.sleep(3)
        return [(f"{stage}: {at}", topic.list_offset(at)) for at in (*range(-6, 1), 1003, 1006, 1011, 5000)]

    yield from lookups("empty")
    # Two records fill a segment.
    topic.write(12, size=400_000, timestamp=lambda index: 1000 + index)
    yield from lookups("not tiered")
    topic.alter(remote_storage_enable="true")
    wait_for("uploads", lambda: (topic.offset(LATEST_TIERED), topic.offset(EARLIEST_LOCAL)) == (9, 8), 120)
    yield from lookups("tiered")
    for offset in (3, 9, 11):
        for deleted in topic.admin.delete_records([TopicPartition(topic.name, 0, offset)]).values():
            deleted.result(60)
        yield from lookups(f"deleted below {offset}")
    topic = Topic(cluster, "new")
    yield from lookups("nothing uploaded")


@pytest.fixture
def kafka(start, tmp_path):
    return start(None, kind=KafkaCluster, **{
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
        "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
        "rlmm.config.remote.log.metadata.topic.min.isr": "1",
        "rsm.config.dir": str(tmp_path / "kafka-store"),
        "log.initial.task.delay.ms": "0",
    })


@pytest.mark.long
def test_an_import_leaves_kafkas_tiered_segments_behind_only_on_request(kafka):
    topic = Topic(kafka, "orders", retention_ms=-1)
    produce(kafka, "orders", [{"value": b"%d" % number * (MIB // 3)} for number in range(10)], batch_num_messages=1)
    wait_for("uploads", lambda: topic.offset(EARLIEST_LOCAL) > 0, 120)
    kafka.stop()
    first_local = min(int(path.stem) for path in (kafka.brokers[0].data / "orders-0").glob("*.log"))
    originals, local = checksums(kafka), {"remote_log_storage_system_enable": "false"}
    refused = refusal(successor(kafka, **local).brokers[0])
    assert "topic orders is tiered. To go on without that, add tiered-segments" in refused
    assert checksums(kafka) == originals
    with running(successor(kafka, vltava_import_leave_behind="tiered-segments", **local)) as vltava:
        expected = [(number, b"%d" % number * (MIB // 3)) for number in range(first_local, 10)]
        assert [(it.offset(), it.value()) for it in consume(vltava, "orders")] == expected


@pytest.mark.long
def test_config_errors_and_offsets_are_kafkas(start, files, kafka):
    # Like Kafka, Vltava then uploads only closed segments, although the records' timestamps are from 1970.
    vltava = start(files, vltava_remote_storage_upload_interval_ms=str(200 * 365 * 86_400_000))
    expected, found = (dict([*offsets(cluster), *config_errors(cluster)]) for cluster in (kafka, vltava))
    expected |= INTENDED
    different = [f"{step}: {found[step]}, expected {it}" for step, it in expected.items() if found[step] != it]
    assert not different, "\n".join(different)
