"""`vltava queues` and `consume --queue`, and the other commands beside share groups."""

import subprocess

import pytest
from harness.kafka import KafkaCluster
from harness.processes import REPLICATED, Cluster, running, wait_for

from queueing import SMALL, Queue
from shell import DEADLINE


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("queues"), 1, **SMALL)) as cluster:
        yield cluster


def test_a_queue_from_creation_to_deletion(cluster):
    queue = Queue(cluster.bootstrap, "life").create("--delivery-limit 3 --lock 45s --max-backoff 2m")
    shell = queue.shell
    shell.run("produce life a b c d --transactional-id life")
    assert [queue.take(1) for _ in range(4)] == [["a"], ["b"], ["c"], ["d"]], "a run counts no other deliveries"
    shell.run("produce life e f")
    settings = {row["name"]: row["value"] for row in shell.rows("queues configure life --backoff 1m30s")}
    assert settings.items() >= {
        "share.delivery.count.limit": "3", "share.record.lock.duration.ms": "45000",
        "vltava.share.redelivery.backoff.ms": "90000", "vltava.share.redelivery.backoff.max.ms": "120000",
        "errors.deadletterqueue.topic.name": "dlq.life", "errors.deadletterqueue.copy.record.enable": "true",
        "share.isolation.level": "read_committed"}.items()
    assert queue.tools.run(queue.console("--release --max-messages 1")).stdout == "e\n"
    queue.expect(waiting=1, in_flight=0, delayed=1, dead=0, members=0, lag=2)

    assert shell.rows("queues reset life --to 1")[0]["new_offset"] == 1
    assert shell.rows("queues describe life")[0]["start_offset"] == 5
    shell.run("queues reset life --to 1 --execute")
    with shell.background("consume life --queue life --values") as worker:
        assert [worker.stdout.readline().strip() for _ in range(5)] == list("bcdef")
        assert shell.rows("queues members life")[0]["partitions"] == ["life-0"]
        shell.run("queues reset life --to 0 --execute", 1)
        shell.run("queues delete life", 1)
        worker.terminate()
        assert worker.wait(DEADLINE) == 0
    queue.expect(lag=0, members=0, oldest_seconds=None)
    shell.run("queues delete life")
    shell.run("queues describe life", 1)
    warning = shell.run("queues create life --topic life --lock 20s").stderr
    assert "share.delivery.count.limit=3" in warning and "lock.duration" not in warning
    shell.run(warning.split("`")[1].removeprefix("vltava "))
    shell.run("queues delete life")
    assert "inherits" not in shell.run("queues create life --topic life --lock 20s").stderr


def test_wrong_commands_name_their_cause_and_create_nothing(cluster):
    shell = Queue(cluster.bootstrap, "taken").create().shell
    shell.run("groups reset readers --topic taken --to earliest --execute")
    before = [shell.rows("topics list"), shell.rows("groups list")]
    assert {"group": "taken", "state": "Empty", "type": "share", "protocol": "share"} in before[1]
    for line, code, cause in [
        ("queues create taken -t taken", 1, "exists"),
        ("queues create readers -t taken", 1, "classic group"),
        ("queues create new -t absent", 1, "absent"),
        ("queues create new -t taken --delivery-limit 99", 1, "2 to 10"),
        ("queues create new -t taken --lock 30", 2, "with its unit"),
        ("queues create new -t taken --dead-letter-topic failed", 1, 'must begin with "dlq."'),
        ("queues create a/b -t taken", 1, "--dead-letter-topic"),
        ("queues configure new --lock 20s", 1, "not found"),
        ("queues delete readers", 1, "not a share group"),
        ("queues redrive new", 1, "no dead-letter topic"),
        ("consume absent --queue new", 1, "absent"),
        ("consume taken --queue readers", 1, "not a share group"),
        ("consume taken --queue taken --where a=b", 2, "cannot be used"),
        ("consume taken --queue taken --set auto.offset.reset=earliest", 1, "cannot be set"),
    ]:
        assert cause in shell.run(line, code).stderr, line
    assert [shell.rows("topics list"), shell.rows("groups list")] == before


def test_a_record_that_cannot_be_printed_is_not_accepted(cluster):
    queue = Queue(cluster.bootstrap, "full").create()
    queue.shell.run("produce full a b")
    with open("/dev/full", "w") as full:
        for line, code in [("consume full --queue full", 1), (queue.console(""), 0)]:
            assert subprocess.run(queue.tools.command(line), stdout=full, timeout=DEADLINE).returncode == code
    assert queue.take(2) == ["a", "b"]


def test_an_existing_topic_that_can_delete_dead_letters_gets_a_warning(cluster):
    shell = Queue(cluster.bootstrap, "lossy").create().shell
    shell.run("topics create dlq.compacted --config cleanup.policy=compact --config retention.ms=60000")
    warnings = shell.run("queues configure lossy --dead-letter-topic dlq.compacted").stderr
    assert "cleanup.policy=compact" in warnings and "retention.ms=60000" in warnings
    assert "warning" not in shell.run("queues configure lossy --dead-letter-topic dlq.lossy").stderr


def test_the_doctor_reports_blocked_dead_letters(cluster):
    queue = Queue(cluster.bootstrap, "blocked").create()
    shell = queue.shell
    shell.run("topics delete dlq.blocked")
    shell.run("produce blocked a")
    queue.reject(1)
    [finding] = wait_for("a finding", lambda: [row for row in shell.rows("doctor", None) if row["check"] == "queues"])
    assert "(1 pending): the dead-letter topic dlq.blocked does not exist" in finding["problem"]
    assert "does not exist" in shell.run("queues describe blocked").stderr
    assert "not written yet: 1" in shell.run("queues reset blocked --to latest").stderr
    for line in ("queues reset blocked --to latest --execute", "queues delete blocked"):
        assert "--no-dead-letters" in shell.run(line, 1).stderr
    shell.run("queues configure blocked --dead-letter-topic dlq.blocked")
    queue.expect(dead=1, dead_pending=0)
    assert "queues" not in [row["check"] for row in shell.rows("doctor", None)]


@pytest.mark.long
@pytest.mark.parametrize(("mode", "fault"), [("batch_optimized", "kill"), ("record_limit", "pause")])
def test_a_member_follows_new_leaders(tmp_path, mode, fault):
    with running(Cluster(tmp_path, **SMALL, **REPLICATED)) as cluster:
        victim = cluster.broker(3)
        queue = Queue(cluster.broker(1).address, "jobs")
        queue.tools.create("jobs", "1:2:3,2:3:1,3:1:2")
        cluster.wait_in_sync("jobs")
        queue.shell.run("queues create jobs --topic jobs")
        with queue.shell.background(f"consume jobs -q jobs --values -n 60 --set share.acquire.mode={mode}") as worker:
            queue.produce([{"value": str(job), "partition": job % 3} for job in range(30)])
            queue.expect(lag=0)
            getattr(victim, fault)()
            wait_for("a new leader", lambda: cluster.leader("jobs", 2) is not victim, 60)
            queue.produce([{"value": str(job), "partition": job % 3} for job in range(30, 60)])
            out, errors = worker.communicate(timeout=DEADLINE)
        assert (worker.returncode, sorted(map(int, out.split()))) == (0, list(range(60))), errors


@pytest.mark.long
def test_against_apache_kafka(tmp_path):
    state = {f"share_coordinator_state_topic_{it}": "1" for it in ("replication_factor", "min_isr", "num_partitions")}
    with running(KafkaCluster(tmp_path, **SMALL, **state)) as kafka:
        queue = Queue(kafka.bootstrap, "jobs").create("--no-dead-letters")
        queue.shell.run("produce jobs a b c --transactional-id jobs")
        # Kafka writes the marker after it has confirmed the commit, and counts one at the log end as lag.
        wait_for("the commit marker", lambda: len(queue.records()) == 3)
        queue.shell.run("produce jobs d")
        assert queue.take(1) == ["a"]
        queue.reject(1)
        assert queue.tools.run(queue.console("--release --max-messages 1")).stdout == "c\n"
        options = "--formatter-property print.delivery=true --command-property share.acquire.mode=batch_optimized"
        assert queue.tools.run(queue.console(f"--max-messages 2 {options}")).stdout == "Delivery:2\tc\nDelivery:1\td\n"
        queue.expect(lag=0, members=0, waiting=None, dead=None)
        assert "Successful" in queue.tools.run("kafka-share-groups --delete-offsets --group jobs --topic jobs").stdout
        queue.shell.run("queues delete jobs")
