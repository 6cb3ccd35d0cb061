"""Disks without room: records are refused and everything else goes on, until there is room again."""

import subprocess
import time

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, OffsetSpec, ResourceType,
)

from harness import doctor
from harness.history import EAGER, RunningProducer, check, read_all
from harness.log_files import assert_replicas_identical
from harness.processes import REPLICATED, Cluster, binary, wait_for
from harness.small_disk import SmallDisk
from harness.topics import create_topic

TOPIC = "stored"
FULL = "the log directory is full"
MIB = 1 << 20
#: Takes seven pages of the metadata log. A full disk regains a page whenever a file was being replaced as it filled.
LARGE_CONFIG = {"leader.replication.throttled.replicas": ",".join(f"{index}:1" for index in range(1000, 5000))}


@pytest.fixture
def small_disks(tmp_path, request):
    """Three brokers, each with a disk of 24 MiB of its own: 4 MiB in reserve, 2 MiB for the metadata."""
    cluster = Cluster(
        tmp_path / "cluster", 3,
        vltava_disk_reserve_bytes=str(4 * MIB), vltava_metadata_reserve_bytes=str(2 * MIB),
        replica_lag_time_max_ms=str(getattr(request, "param", 3000)), log_segment_bytes=str(MIB),
        offsets_topic_num_partitions="3",
        log_retention_check_interval_ms="500", log_segment_delete_delay_ms="200",
        **REPLICATED,
    )
    disks = {broker.node_id: SmallDisk(broker.data, 24) for broker in cluster.brokers}
    yield cluster.start(), disks
    cluster.destroy()
    for disk in disks.values():
        disk.unmount()


def produced(producer, seconds: float) -> None:
    moment = time.monotonic() + seconds
    wait_for("records", lambda: all(producer.produced_after(moment, partition) for partition in range(3)), timeout=60)


def fill(cluster, disks) -> None:
    for disk in disks.values():
        disk.fill()
    for broker in cluster.brokers:
        wait_for(f"broker {broker.node_id} to say that it is full", lambda: FULL in broker.log_text())


def test_disks_that_are_really_full_refuse_records_and_nothing_else(small_disks, report):
    cluster, disks = small_disks
    create_topic(cluster, TOPIC, partitions=3)
    create_topic(cluster, "unwanted", partitions=1)
    producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=1_000).start()
    produced(producer, 1)
    fill(cluster, disks)
    # What was appended before may still be acknowledged, when a follower without room has left the ISR.
    time.sleep(5)
    before = len(producer.acknowledged)
    time.sleep(3)
    assert len(producer.acknowledged) == before, "a full disk has taken records"
    assert all(disk.free_bytes() < 4 * MIB for disk in disks.values())

    # Reads and metadata go on, the latter with its own reserve.
    history = read_all(cluster.bootstrap, TOPIC, 3)
    assert len(history) >= before
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    admin.delete_topics(["unwanted"], operation_timeout=20)["unwanted"].result(30)
    begun = NewTopic("begun-while-full", 1, 3, config=LARGE_CONFIG)
    admin.create_topics([begun], operation_timeout=20)[begun.topic].result(30)
    wait_for("every reserve", lambda: all("released the space reserved" in it.log_text() for it in cluster.brokers))
    doctor.wait_named(cluster, "critical disks: .* is full and refuses writes")

    for disk in disks.values():
        disk.empty()
    started = time.monotonic()
    produced(producer, 0)
    report(f"records are taken again {time.monotonic() - started:.1f} s after there was room")
    cluster.wait_in_sync(TOPIC, "begun-while-full")
    produced(producer, 1)
    producer.stop()
    doctor.wait_cleared(cluster, "critical|nodes:|partitions:")
    assert not producer.failures
    report(check(producer, read_all(cluster.bootstrap, TOPIC, 3), []))
    cluster.wait_in_sync(TOPIC)
    cluster.stop()
    assert "log directory failed" not in "".join(broker.log_text() for broker in cluster.brokers)
    assert_replicas_identical(cluster, TOPIC, 3)


@pytest.mark.long
def test_disks_that_are_full_again_before_the_metadata_has_its_reserve_back_cost_no_broker(small_disks, report):
    cluster, disks = small_disks
    create_topic(cluster, TOPIC, partitions=3)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})

    def create(topic: str, **config: str):
        return admin.create_topics([NewTopic(topic, 1, 3, config=config)], operation_timeout=20)[topic]

    def wait_for_log(brokers: list, text: str) -> None:
        for broker in brokers:
            wait_for(f"broker {broker.node_id} to say: {text}", lambda: text in broker.log_text(), timeout=30)

    def without_room() -> list:
        return [broker for broker in cluster.brokers if "waits for free disk space" in broker.log_text()]

    fill(cluster, disks)
    create("with-the-reserve", **LARGE_CONFIG).result(30)
    wait_for_log(cluster.brokers, "released the space reserved")
    # The reserve that was given up is free now, and somebody takes it.
    for disk in disks.values():
        disk.fill()
    # More than what may fit into the rest of a page.
    waiting = [create(f"without-room-{number}") for number in range(40)]
    # When a majority waits, the third one has nothing to write.
    wait_for("the metadata to wait for room", lambda: len(without_room()) >= 2, timeout=30)
    time.sleep(3)
    assert all(broker.runs() for broker in cluster.brokers)
    for disk in disks.values():
        disk.empty()
    started = time.monotonic()
    wait_for_log(without_room(), "the metadata log can be written again")
    for created in waiting:
        try:
            created.result(60)
        except KafkaException as error:
            # Its time is up; the topic may be there.
            assert error.args[0].code() in (KafkaError.REQUEST_TIMED_OUT, KafkaError._TIMED_OUT), error
    create("afterwards").result(30)
    cluster.wait_in_sync(TOPIC, "with-the-reserve", "afterwards")
    report(f"metadata went on, and all was in sync, {time.monotonic() - started:.1f} s after there was room")


@pytest.mark.long
def test_retention_goes_on_while_disks_are_full_and_makes_the_room_that_records_are_taken_in_again(small_disks, report):
    cluster, disks = small_disks
    old = ["old-by-size", "old-by-time", "old-by-hand"]
    for topic in [TOPIC, *old]:
        create_topic(cluster, topic, partitions=3 if topic == TOPIC else 1)
    filling = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", **EAGER})
    for topic in old:
        for _ in range(42):
            filling.produce(topic, value=bytes(100_000))
        assert filling.flush(60) == 0
    cluster.wait_in_sync(*old)
    producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=200).start()
    produced(producer, 1)
    fill(cluster, disks)

    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})

    def configure(topic: str, name: str, value: str) -> None:
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[
            ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET),
        ])
        admin.incremental_alter_configs([resource])[resource].result(30)

    def first_offset(topic: str) -> int:
        at = TopicPartition(topic, 0)
        moved = (KafkaError.FENCED_LEADER_EPOCH, KafkaError.UNKNOWN_LEADER_EPOCH, KafkaError.NOT_LEADER_FOR_PARTITION)

        def ask():
            # A client of its own, because older ones would ask with the leader epoch from before the restart.
            asking = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
            try:
                return asking.list_offsets({at: OffsetSpec.earliest()})[at].result(30)
            except KafkaException as error:
                # A broker whose disk has just filled hands its partitions over.
                if error.args[0].code() not in moved:
                    raise

        return wait_for(f"the first offset of {topic}", ask).offset

    def segment_bytes(topic: str) -> list[int]:
        # With those that wait to be deleted: what counts is room.
        return [sum(file.stat().st_size for file in disk.path.glob(f"{topic}-0/*.log*")) for disk in disks.values()]

    def wait_until_small(topic: str) -> None:
        # At most what is kept, and a segment that holds a part of it.
        wait_for(f"{topic} to lose its segments on every disk", lambda: max(segment_bytes(topic)) <= 2 * MIB)
        free = [disk.free_bytes() // 1024 for disk in disks.values()]
        report(f"{topic} begins at {first_offset(topic)}; KiB left: {free}")

    assert [first_offset(topic) for topic in old] == [0, 0, 0]
    assert all(size > 4 * MIB for topic in old for size in segment_bytes(topic))
    refused_from = time.monotonic()
    time.sleep(3)
    assert not any(producer.produced_after(refused_from, partition) for partition in range(3)), "a full disk took records"
    configure("old-by-size", "retention.bytes", str(MIB))
    wait_until_small("old-by-size")
    admin.delete_records([TopicPartition("old-by-hand", 0, 40)])[TopicPartition("old-by-hand", 0)].result(30)
    wait_until_small("old-by-hand")
    configure("old-by-time", "retention.ms", "1000")
    wait_until_small("old-by-time")

    # Of old-by-time, even the active segment has gone where there was room for a new one.
    by_size, by_time, by_hand = (first_offset(topic) for topic in old)
    assert 20 <= by_size <= 35 and by_time >= 30 and by_hand == 40
    # What has filled the disks is still there: the room is what retention has made.
    produced(producer, 0)
    assert all(disk.filler.exists() for disk in disks.values())
    producer.stop()
    assert not producer.failures
    report(check(producer, read_all(cluster.bootstrap, TOPIC, 3), []))
    cluster.wait_in_sync(TOPIC, *old)
    starts = [first_offset(topic) for topic in old]
    cluster.stop()
    assert "log directory failed" not in "".join(broker.log_text() for broker in cluster.brokers)
    for topic, partitions in [(TOPIC, 3), *((topic, 1) for topic in old)]:
        assert_replicas_identical(cluster, topic, partitions)
    # What was moved on a full disk is still so after a restart.
    cluster.start()
    cluster.wait_in_sync(TOPIC, *old)
    assert [first_offset(topic) for topic in old] == starts


def elect_preferred(cluster) -> subprocess.CompletedProcess:
    command = [binary(), "elect", "preferred", f"{TOPIC}:0", "--bootstrap-server", cluster.bootstrap]
    return subprocess.run(command, capture_output=True, text=True, timeout=60)


# Followers may lag for an hour, so only the controller can take the full broker out of the ISRs.
@pytest.mark.long
@pytest.mark.parametrize("small_disks", [3_600_000], indirect=True)
def test_a_full_broker_gives_up_its_leaderships_until_it_has_room(small_disks, report):
    cluster, disks = small_disks
    create_topic(cluster, TOPIC, partitions=3)
    producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=200).start()
    produced(producer, 0)
    victim = cluster.leader(TOPIC, 0)
    disks[victim.node_id].fill()
    filled = time.monotonic()
    wait_for("other leaders", lambda: all(
        victim.node_id not in [partition["leader"], *partition["isr"]] for partition in cluster.topic(TOPIC).values()
    ))
    produced(producer, 0)
    report(f"all partitions take records {time.monotonic() - filled:.1f} s after one disk was full")

    disks[victim.node_id].empty()
    cluster.wait_in_sync(TOPIC)
    wait_for("its election", lambda: elect_preferred(cluster).returncode == 0)
    wait_for("it to lead again", lambda: cluster.leader(TOPIC, 0) is victim)
    produced(producer, 0)
    producer.stop()
    assert not producer.failures
    report(check(producer, read_all(cluster.bootstrap, TOPIC, 3), []))


def test_a_full_broker_that_is_in_sync_is_elected_only_as_the_last_one(small_disks):
    cluster, disks = small_disks
    create_topic(cluster, TOPIC, partitions=1, replicas=2, min_insync_replicas="1")
    victim = cluster.leader(TOPIC)
    disks[victim.node_id].fill()
    wait_for("another leader", lambda: cluster.leader(TOPIC) is not victim)
    cluster.wait_in_sync(TOPIC)
    refused = elect_preferred(cluster)
    assert refused.returncode == 1 and "preferred leader was not available" in refused.stdout, refused
    cluster.leader(TOPIC).stop()
    wait_for("the full broker to lead", lambda: cluster.leader(TOPIC) is victim)


@pytest.mark.long
def test_a_follower_without_room_leaves_the_isr_and_comes_back_by_itself(small_disks, report):
    cluster, disks = small_disks
    create_topic(cluster, TOPIC, partitions=3)
    producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=1_000).start()
    produced(producer, 1)
    victim = cluster.leader(TOPIC, 0)
    disks[victim.node_id].fill()
    wait_for("the others to go on without it", lambda: all(
        victim.node_id not in cluster.topic(TOPIC)[partition]["isr"]
        for partition in range(3) if cluster.leader(TOPIC, partition) is not victim
    ))
    moment = time.monotonic()
    led_by_others = [p for p in range(3) if cluster.leader(TOPIC, p) is not victim]
    wait_for("records", lambda: all(producer.produced_after(moment, p) for p in led_by_others))
    disks[victim.node_id].empty()
    started = time.monotonic()
    cluster.wait_in_sync(TOPIC)
    report(f"in sync again {time.monotonic() - started:.1f} s after there was room")
    produced(producer, 1)
    producer.stop()
    assert not producer.failures
    report(check(producer, read_all(cluster.bootstrap, TOPIC, 3), []))
    cluster.wait_in_sync(TOPIC)
    cluster.stop()
    assert_replicas_identical(cluster, TOPIC, 3)


@pytest.mark.long
def test_a_fast_producer_stops_at_the_reserve_and_metadata_keeps_its_own(small_disks, report):
    cluster, disks = small_disks
    create_topic(cluster, "flood", partitions=1)
    producer = Producer({
        "bootstrap.servers": cluster.bootstrap, "acks": "all", "linger.ms": 5, "message.timeout.ms": 8_000, **EAGER,
    })
    refused: list[str] = []
    acknowledged = 0

    def delivered(error, _):
        nonlocal acknowledged
        if error is None:
            acknowledged += 1
        else:
            refused.append(error.name())

    deadline = time.monotonic() + 60
    while not refused and time.monotonic() < deadline:
        try:
            producer.produce("flood", value=bytes(100_000), on_delivery=delivered)
        except BufferError:
            pass
        producer.poll(0.001)
    assert refused, "40 MiB fitted on a disk of 24 MiB"
    free = {node_id: disk.free_bytes() // 1024 for node_id, disk in disks.items()}
    report(f"{acknowledged} records of 100 kB taken, then {refused[0]}; KiB left: {free}")
    # The leader stops at the reserve, not at the end of the disk.
    assert free[cluster.leader("flood").node_id] > 3 * 1024
    assert all(broker.runs() for broker in cluster.brokers)
    producer.purge()
    producer.flush(10)
    cluster.wait_in_sync("flood")
