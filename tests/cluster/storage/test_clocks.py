"""One broker's wall clock is wrong by eight days, which exceeds the default retention of records and group offsets."""

import json
import re
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import doctor, wire
from harness.clocks import FAKE_CLOCK
from harness.history import EAGER, read_all
from harness.log_files import partition_directory
from harness.processes import REPLICATED, Broker, Cluster, Home, binary, wait_for
from harness.skipping_clock import since_success
from harness.topics import create_topic, produce

DAY = 86_400
PARTITIONS = range(3)


def stamp(cluster: Cluster, topic: str, age: int = 0) -> list[float]:
    """Writes a record to each partition, and returns their timestamps in seconds."""
    timestamp = int(time.time() - age) * 1000
    records = [{"value": b"value", "partition": partition, "timestamp": timestamp} for partition in PARTITIONS]
    return [message.timestamp()[1] / 1000 for message in produce(cluster, topic, records)]


def await_retention(cluster: Cluster) -> None:
    """Until every running broker has deleted a record that has expired by any of the clocks."""
    directories = [partition_directory(broker, "expired", it) for broker in cluster.running() for it in PARTITIONS]
    segments = [segment for directory in directories for segment in directory.glob("*.log")]
    stamp(cluster, "expired", age=30 * DAY)
    wait_for("retention", lambda: not any(segment.exists() for segment in segments))


def ask_coordinator(call, *arguments, **options) -> list[TopicPartition]:
    """Retries while the coordinator loads or moves."""
    def attempt():
        try:
            return call(*arguments, **options)
        except KafkaException:
            return None

    return wait_for("the coordinator", attempt)


def skew_days(broker: Broker) -> list[int]:
    values = re.findall(r"^vltava_clock_skew_seconds (\S+)", broker.get("/metrics")[1], re.M)
    return [round(int(value) / DAY) for value in values]


def with_clock_offset(offset: Path) -> Home:
    """A host whose clock is shifted by the contents of this file."""
    offset.write_text("+0")
    return Home("127.0.0.1", (*FAKE_CLOCK, f"FAKETIME_TIMESTAMP_FILE={offset}", "FAKETIME_CACHE_DURATION=1",
                              "NO_FAKE_STAT=1"))


@pytest.mark.long(except_ids=["8"])
@pytest.mark.parametrize("days", [8, -8])
def test_a_wrong_clock_deletes_nothing_early(make_cluster, tmp_path, days):
    offset = tmp_path / "clock-offset"
    faked = with_clock_offset(offset)
    cluster = make_cluster(homes=[faked, Home("127.0.0.1"), Home("127.0.0.1")], log_retention_check_interval_ms="100",
                           offsets_retention_check_interval_ms="100", offsets_topic_num_partitions="3", **REPLICATED)
    wrong = cluster.broker(1)
    create_topic(cluster, "live", 3, message_timestamp_type="LogAppendTime")
    create_topic(cluster, "expired", 3)
    stamp(cluster, "live")
    # These ids hash to the three partitions of the offsets topic.
    groups = [Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, **EAGER}) for group in "abc"]
    for group in groups:
        ask_coordinator(group.commit, offsets=[TopicPartition("live", 0, 1)], asynchronous=False)

    # The broker must never read a partly written file.
    offset.with_suffix(".new").write_text(f"{days:+}d")
    offset.with_suffix(".new").replace(offset)
    wait_for("the metric", lambda: [skew_days(broker) for broker in cluster.brokers] == [[days], [0], [0]])
    doctor.wait_named(cluster, f"the clock of node 1 is 8 days {'ahead' if days > 0 else 'behind'}")
    assert all(abs(timestamp - time.time()) < DAY for timestamp in stamp(cluster, "live"))
    await_retention(cluster)

    create_topic(cluster, "single", 3, replicas=1, message_timestamp_type="LogAppendTime")
    wrong.stop()
    wrong.start()
    assert all(abs(timestamp - time.time()) < DAY for timestamp in stamp(cluster, "single"))
    cluster.wait_in_sync("live", "expired", "__consumer_offsets")
    wait_for("the warning", lambda: "clock differs from the other nodes'" in wrong.log_text())
    cluster.broker(2).stop()
    await_retention(cluster)

    assert len(read_all(cluster.bootstrap, "live", 3)) == 6
    assert all((partition_directory(wrong, "live", index) / f"{0:020}.log").exists() for index in PARTITIONS)
    for group in groups:
        assert ask_coordinator(group.committed, [TopicPartition("live", 0)], 30)[0].offset == 1
        group.close()

    # After this start, only one other clock answers.
    wrong.stop()
    wrong.start()
    wait_for("the broker", lambda: wrong.node_id in cluster.topic("live").get(0, {}).get("isr", []))
    create_topic(cluster, "disputed", 3, replicas=1, message_timestamp_type="LogAppendTime")
    assert all(time.time() - DAY < timestamp for timestamp in stamp(cluster, "disputed"))


@pytest.fixture
def sole_voter(tmp_path, request):
    """Two brokers, of which only the first is a voter, and the file that shifts its clock."""
    offset = tmp_path / "clock-offset"
    homes = [with_clock_offset(offset), Home("127.0.0.1")]
    cluster = Cluster(tmp_path, 2, homes=homes, offsets_topic_num_partitions="1", log_retention_check_interval_ms="100",
                      default_replication_factor="2")
    request.addfinalizer(cluster.destroy)
    other = cluster.broker(2)
    other.settings["process.roles"] = "broker"
    other.settings["listeners"] = other.settings["listeners"].split(",")[0]
    for broker in cluster.brokers:
        broker.settings["controller.quorum.voters"] = broker.settings["controller.quorum.voters"].split(",")[0]
    admin = AdminClient({"bootstrap.servers": cluster.start().bootstrap, **EAGER})
    for kind in ("CreateTime", "LogAppendTime"):
        topic = NewTopic(kind, 3, replica_assignment=[[1]] * 3, config={"message.timestamp.type": kind})
        admin.create_topics([topic])[kind].result(30)
        stamp(cluster, kind)
    return cluster, offset


@pytest.mark.long
def test_a_sole_voter_expires_records_by_its_last_readings(sole_voter):
    cluster, offset = sole_voter
    # Longer than the interval between readings, and then than their lifetime.
    time.sleep(15)
    cluster.broker(2).stop()
    offset.with_suffix(".new").write_text("+8d")
    offset.with_suffix(".new").replace(offset)
    time.sleep(75)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    admin.create_topics([NewTopic("expired", 3, replica_assignment=[[1]] * 3)])["expired"].result(30)
    cluster.wait_in_sync("expired")
    await_retention(cluster)
    assert len(read_all(cluster.bootstrap, "LogAppendTime", 3)) == 3


@pytest.mark.long
def test_a_sole_voter_that_starts_first_sets_no_timestamp_by_its_own_clock(sole_voter):
    cluster, offset = sole_voter
    voter, other = cluster.brokers
    offsets = NewTopic("__consumer_offsets", 1, replica_assignment=[[1]], config={"cleanup.policy": "compact"})
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    admin.create_topics([offsets])[offsets.topic].result(30)
    other.stop()
    voter.stop()

    voter.settings["offsets.retention.check.interval.ms"] = "100"
    offset.write_text("-8d")
    voter.start()
    stamp(cluster, "CreateTime", age=8 * DAY)
    with voter.connect(30) as connection:
        error, _ = wire.produce(connection, "LogAppendTime", 0, wire.record_batch([b"early"]))
    assert error == "NOT_LEADER_OR_FOLLOWER"
    doctor.wait_named(cluster, "node 1 cannot read another node's clock", "8 days behind this machine's")
    wait_for("a stalled expiry", lambda: since_success(voter)["offset-expiry"] >= 2)
    other.start()
    assert all(time.time() - DAY < timestamp for timestamp in stamp(cluster, "LogAppendTime"))
    doctor.wait_cleared(cluster, "cannot read another")
    wait_for("an expiry", lambda: since_success(voter)["offset-expiry"] == 0)


@pytest.mark.long
def test_a_broker_whose_clock_is_behind_goes_on_with_its_history(make_cluster, tmp_path):
    offset = tmp_path / "clock-offset"
    cluster = make_cluster(homes=[with_clock_offset(offset), Home("127.0.0.1"), Home("127.0.0.1")])

    def times():
        command = [binary(), "history", "--broker", "1", "--output", "json", "--bootstrap-server", cluster.bootstrap]
        rows = json.loads(subprocess.run(command, capture_output=True, text=True).stdout or "[]")
        return {row["start_ms"] + index * row["step_ms"] for row in rows if row["metric"] == "node.disk_free"
                for index, value in enumerate(row["values"]) if value is not None}

    before = wait_for("a sample", times, 60)
    offset.write_text("-3600")
    wait_for("further samples", lambda: len(times() - before) >= 3, 90)
    assert before < times()
