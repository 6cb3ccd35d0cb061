"""Workers skip no job when their queue moves."""

import json
import subprocess

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from mirroring import PROMOTE, TIMEOUT, create, follow, read, run
from sources import jars

from harness.clocks import FAKE_CLOCK
from harness.kafka import KafkaCluster
from harness.processes import binary, wait_for


def work(cluster, count, rejected=()):
    """Finishes all waiting jobs, which must be `count`."""
    worker = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "workers",
                            "share.acknowledgement.mode": "explicit"})
    worker.subscribe(["jobs"])
    jobs = []

    def poll():
        for job in worker.poll(0.2):
            jobs.append(job.value().decode())
            worker.acknowledge(job, AcknowledgeType.REJECT if jobs[-1] in rejected else AcknowledgeType.ACCEPT)
        return len(jobs) >= count

    wait_for("the jobs", poll, TIMEOUT)
    worker.commit_sync()
    worker.close()
    return jobs


def configs(cluster):
    return {row["config"]: row["value"] for row in json.loads(run(cluster, "configs describe group workers").stdout)}


def start_queue(cluster):
    create(cluster, "jobs")
    run(cluster, "queues create workers --topic jobs --delivery-limit 3")


def test_waiting_jobs_dead_letters_and_redrives_move(start):
    source, target = start(), start()
    start_queue(source)
    run(source, "produce jobs done failed")
    work(source, 2, ["failed"])
    wait_for("the dead letter", lambda: read(source, "dlq.workers"), TIMEOUT)
    run(source, "queues redrive workers")
    run(source, "produce jobs waiting")
    run(target, f"mirror create m --source {source.bootstrap}")
    assert "left behind" not in run(target, PROMOTE).stderr
    assert configs(target) == configs(source)
    assert work(target, 2, ["waiting"]) == ["failed", "waiting"]
    wait_for("the second dead letter", lambda: len(read(target, "dlq.workers")) == 2, TIMEOUT)
    run(target, "queues redrive workers")
    assert [job[2] for job in read(target, "jobs").values()] == [b"done", b"failed", b"failed", b"waiting", b"waiting"]


@pytest.mark.long
def test_a_redrive_from_a_fast_clock_does_not_hide_the_letters_of_a_recreated_topic(start):
    cluster = start()
    start_queue(cluster)
    run(cluster, "produce jobs first")
    work(cluster, 1, ["first"])
    wait_for("the dead letter", lambda: read(cluster, "dlq.workers"), TIMEOUT)
    redrive = [binary(), "queues", "redrive", "workers", "-b", cluster.bootstrap]
    subprocess.run([*FAKE_CLOCK, "FAKETIME=+10m", *redrive], check=True, timeout=TIMEOUT)
    run(cluster, "topics delete dlq.workers")
    create(cluster, "dlq.workers", configs={"errors.deadletterqueue.group.enable": "true"})
    run(cluster, "produce jobs second")
    work(cluster, 2, ["second"])
    wait_for("the dead letter", lambda: read(cluster, "dlq.workers"), TIMEOUT)
    run(cluster, "queues redrive workers")
    assert [job[2] for job in read(cluster, "jobs").values()] == [b"first", b"first", b"second", b"second"]


@pytest.mark.long
def test_a_redrive_repeats_no_dead_letter_if_its_position_is_ahead_of_the_copy(start):
    source, target = start(), start()
    start_queue(source)

    def fail(cluster, job, waiting, letters):
        run(cluster, f"produce jobs {job}")
        work(cluster, waiting, [job])
        wait_for("the dead letter", lambda: len(read(cluster, "dlq.workers")) == letters, TIMEOUT)

    fail(source, "first", 1, 1)
    follow(source, target)
    run(target, f"{PROMOTE} --topics dlq.workers --leave-behind redrive-positions")
    fail(source, "second", 1, 2)
    run(source, "queues redrive workers")
    work(source, 2)
    run(target, PROMOTE)
    fail(target, "third", 1, 2)
    assert "incomplete copy" in run(target, "queues redrive workers").stderr
    assert [job[2] for job in read(target, "jobs").values()] == [b"first", b"second"] * 2 + [b"third"] * 2


@pytest.mark.long
def test_a_failback_after_a_forced_promotion_resumes_the_queue(start):
    old, new = start(), start()
    start_queue(old)
    run(old, "produce jobs a b")
    follow(old, new)
    old.stop()
    run(new, f"{PROMOTE} --force")
    assert work(new, 2) == ["a", "b"]
    run(new, "queues configure workers --delivery-limit 4")
    run(new, "produce jobs c")
    old.start()
    run(old, "topics delete jobs dlq.workers")
    follow(new, old)
    run(old, PROMOTE)
    assert work(old, 1) == ["c"] and configs(old) == configs(new)


@pytest.mark.long
def test_a_queue_that_differs_here_needs_the_flag(start):
    source, target = start(), start()
    start_queue(source)
    run(source, "produce jobs a b")
    follow(source, target, "--topics jobs")
    work(target, 2)
    for command in ["mirror verify m", PROMOTE]:
        said = run(target, command, 1).stderr
        assert "jobs-0 is at 2 here and at 0 on the source" in said and "dlq.workers does not exist here" in said
    assert "--leave-behind queues,group-configs" in run(target, f"{PROMOTE} --leave-behind queues", 1).stderr
    assert "left behind: queues" in run(target, f"{PROMOTE} --leave-behind queues,group-configs").stderr


@pytest.mark.long
def test_a_share_group_of_kafka_moves(start):
    kafka = start(KafkaCluster, jars=jars("4.4"), share_coordinator_state_topic_replication_factor="1",
                  share_coordinator_state_topic_min_isr="1", share_coordinator_state_topic_num_partitions="1")
    vltava = start()
    create(kafka, "jobs")
    run(kafka, "configs set group workers share.auto.offset.reset=earliest")
    for job in ["first", "second"]:
        run(kafka, f"produce jobs {job}")
        work(kafka, 1)
    run(kafka, "produce jobs waiting")
    # Kafka can report a start offset from before its last acknowledgement.
    offset = json.loads(run(kafka, "queues describe workers").stdout)[0]["start_offset"]
    assert offset > 0
    follow(kafka, vltava)
    run(vltava, PROMOTE)
    assert work(vltava, 3 - offset) == ["first", "second", "waiting"][offset:]
    assert configs(vltava) == {"share.auto.offset.reset": "earliest"}
