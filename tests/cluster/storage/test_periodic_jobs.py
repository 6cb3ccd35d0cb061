"""Slow jobs on default timers: they begin soon after a start, keep their progress, and say when they are overdue."""

import itertools
import time
import re

import pytest

from harness import damage, doctor, wire
from harness.commands import run_vltava, vltava
from harness.log_files import partition_directory
from harness.processes import REPLICATED, Home, wait_for
from harness.skipping_clock import DAY, HOUR, since_success
from harness.topics import create_topic, produce


def write(cluster, topic, timestamp, **header):
    """Returns the first answer that a producer would not retry."""
    def attempt():
        with cluster.leader(topic).connect() as connection:
            error, _ = wire.produce(connection, topic, 0, wire.record_batch([b"x"], timestamp=timestamp, **header))
        return error != "NOT_LEADER_OR_FOLLOWER" and error

    return wait_for("an answer", attempt, interval=0.005)


def archive(cluster, segments):
    create_topic(cluster, "archive", segment_bytes="1048576", retention_ms="-1")
    produce(cluster, "archive", [{"value": b"x" * 900_000}] * (segments + 1), batch_num_messages=1)


def test_the_scrub_begins_at_a_start(cluster):
    archive(cluster, 2)
    broker = cluster.broker(2)
    broker.stop()
    damage.corrupt(min(partition_directory(broker, "archive", 0).glob("*.log")))
    (broker.data / "vltava-job-progress").unlink(missing_ok=True)
    broker.start()
    wait_for("the scrub", lambda: "the log is corrupt" in broker.log_text())


def test_corruption_that_is_not_repaired_is_found_again_after_a_restart(make_cluster, clock):
    cluster = make_cluster(1)
    (broker,) = cluster.brokers
    archive(cluster, 2)
    broker.stop()
    damage.corrupt(min(partition_directory(broker, "archive", 0).glob("*.log")))
    (broker.data / "vltava-job-progress").unlink(missing_ok=True)
    for _ in range(2):
        found = broker.log_text().count("corrupt=1")
        cluster.start()
        clock.run([broker], HOUR)
        assert broker.log_text().count("corrupt=1") > found
        broker.stop()


@pytest.mark.long
def test_a_follower_that_waits_hours_for_its_repair_is_still_repaired_after_a_restart(make_cluster, clock):
    cluster = make_cluster(2, separate_controller=True)
    archive(cluster, 2)
    leader = cluster.leader("archive")
    (follower,) = cluster.others(leader)
    follower.stop()
    wait_for("the smaller ISR", lambda: len(cluster.topic("archive")[0]["isr"]) == 1)
    leader.stop()
    segment = min(partition_directory(follower, "archive", 0).glob("*.log"))
    intact = segment.read_bytes()
    damage.corrupt(segment)
    (follower.data / "vltava-job-progress").unlink(missing_ok=True)
    follower.start()
    wait_for("the scrub", lambda: "corrupt=1" in follower.log_text())
    clock.skip_jobs(HOUR + 60)
    wait_for("its next turn", lambda: since_success(follower)["scrub"] < 60)
    follower.stop()

    cluster.start()
    wait_for("the repair", lambda: segment.exists() and segment.read_bytes() == intact)


@pytest.mark.long
def test_the_scrub_continues_after_a_restart_and_then_waits_for_its_interval(make_cluster, clock):
    cluster = make_cluster(1, vltava_scrub_bytes_per_second="2000000")
    (broker,) = cluster.brokers
    archive(cluster, 8)

    def next_offset():
        clock.skip_jobs(60)
        lines = (broker.data / "vltava-job-progress").read_text().splitlines()
        return int(lines[1].split()[3].replace("-", "0"))

    clock.skip_jobs(HOUR)
    wait_for("the first segments", lambda: next_offset() >= 2, interval=0.1)
    broker.stop()
    cluster.start()
    (count,) = wait_for("the round", lambda: re.findall(r"scrubbed closed segments segments=(\d+)", broker.log_text()))
    assert int(count) <= 6
    for days, rounds in ((6, 1), (2, 2)):
        broker.stop()
        clock.sleep(days * DAY)
        cluster.start()
        clock.run([broker], HOUR)
        assert broker.log_text().count("scrubbed closed segments") == rounds


def test_producers_expire_although_the_broker_restarts_twice_a_day(make_cluster, clock):
    cluster = make_cluster(1)
    create_topic(cluster, "events")

    def producers():
        command = ("describe-producers", "--topic", "events", "--partition", 0)
        listed = run_vltava("kafka-transactions", "--bootstrap-server", cluster.bootstrap, *command).stdout
        return {int(line.split()[0]) for line in listed.splitlines()[1:]}

    for producer in range(6):
        # Their own timestamps cannot tell how long they have been idle.
        assert write(cluster, "events", clock.now_ms() - 3 * DAY * 1000, producer_id=producer, producer_epoch=0,
                     base_sequence=0) == "NONE"
        clock.run(cluster.brokers, 11 * HOUR)
        cluster.stop()
        cluster.start()
    assert {3, 4, 5} <= producers() <= {1, 2, 3, 4, 5}


def test_records_with_the_right_time_are_accepted_after_a_sleep(make_cluster, clock):
    cluster = make_cluster(**REPLICATED)
    create_topic(cluster, "plain", message_timestamp_before_max_ms="60000")
    create_topic(cluster, "stamped", message_timestamp_type="LogAppendTime")
    for _ in range(3):
        clock.sleep(8 * HOUR)
        assert write(cluster, "plain", clock.now_ms()) == "NONE"
        clock.sleep(8 * HOUR)
        (report,) = produce(cluster, "stamped", [{"value": b"x"}], enable_idempotence=False)
        assert abs(report.timestamp()[1] - clock.now_ms()) < 60_000


def test_a_job_that_keeps_failing_is_a_finding_until_it_succeeds(make_cluster, clock, tmp_path):
    bucket = tmp_path / "bucket"
    cluster = make_cluster(1, remote_log_storage_system_enable="true", vltava_remote_storage_url=bucket.as_uri(),
                           vltava_backup_enable="true")
    (broker,) = cluster.brokers
    clock.run([broker], HOUR)
    (points,) = bucket.glob("*/backup/points")
    points.rename(tmp_path / "points")
    points.write_text("")
    for _ in range(3):
        clock.sleep(HOUR)
        clock.skip_jobs(HOUR)
    doctor.wait_named(cluster, "node 1 has not completed its job backup for [23] h")
    assert since_success(broker)["backup"] == pytest.approx(3 * HOUR - 900, abs=300), "since a point was due"
    assert broker.metric("vltava_job_overdue") == broker.metric('vltava_job_overdue{name="backup"}') == 1
    assert broker.log_text().count("cannot take a backup point") == 1
    broker.stop()
    cluster.start()
    wait_for("the age of the backup", lambda: clock.skip_jobs(1) or since_success(broker).get("backup", 0) > 2 * HOUR)
    points.unlink()
    (tmp_path / "points").rename(points)
    clock.run([broker], 6 * HOUR)
    doctor.wait_cleared(cluster, "its job")
    assert [broker.log_text().count(f"{it}cannot take a backup point") for it in ("", "has ended: ")] == [3, 1]


@pytest.mark.long
def test_uploads_that_fail_are_no_success(make_cluster, clock, tmp_path):
    bucket = tmp_path / "bucket"
    cluster = make_cluster(1, remote_log_storage_system_enable="true", vltava_remote_storage_url=bucket.as_uri())
    create_topic(cluster, "tiered", remote_storage_enable="true")
    clock.run(cluster.brokers, HOUR)
    (wait_for("its directory", lambda: list(bucket.glob("*/*/tiered-*")))[0] / "0").write_text("")
    produce(cluster, "tiered", [{"value": b"x"}])
    for _ in range(6):
        clock.sleep(HOUR)
        clock.skip_jobs(HOUR)
        time.sleep(0.5)
    doctor.wait_named(cluster, "node 1 has not completed its job uploads")


def test_a_deleted_topic_frees_its_space_after_its_delay(make_cluster):
    cluster = make_cluster(1, log_segment_delete_delay_ms="100")
    archive(cluster, 1)
    vltava(cluster, "topics", "delete", "archive")
    wait_for("the removal", lambda: not list(cluster.brokers[0].data.glob("archive*")), 15)


@pytest.mark.long
@pytest.mark.parametrize("how", ["deletion", "retention", "compaction"])
def test_more_segments_than_open_files_can_go(make_cluster, clock, how):
    cluster = make_cluster(1, homes=[Home("127.0.0.1", ("prlimit", "--nofile=512"))])
    create_topic(cluster, "hourly", segment_ms="3600000", retention_ms="-1")
    hours = itertools.count(clock.now_ms() - 400 * HOUR * 1000, (HOUR + 1) * 1000)
    produce(cluster, "hourly", [{"key": b"k", "timestamp": next(hours)} for _ in range(300)], batch_num_messages=1)

    def segments():
        return len(list(cluster.brokers[0].data.glob("hourly-0*/*.log")))

    assert segments() == 300
    if how == "deletion":
        vltava(cluster, "topics", "delete", "hourly")
        create_topic(cluster, "hourly")
    else:
        setting = "retention.ms=1" if how == "retention" else "cleanup.policy=compact"
        vltava(cluster, "configs", "set", "topic", "hourly", setting, "--allow-destructive")
    wait_for("the segments to go", lambda: clock.run(cluster.brokers, HOUR) or segments() <= 2)
    produce(cluster, "hourly", [{"key": b"k"}])
    assert "too many files" not in cluster.brokers[0].log_text()
