"""Drains and rebalances end, say why, and clean up when the cluster changes under them."""

import json
import signal
from contextlib import contextmanager

import pytest
from harness.processes import Cluster, wait_for

from shell import DEADLINE, Shell, running

RATE = "leader.replication.throttled.rate"
REBALANCE = "brokers rebalance --throttle 1000 --at-a-time 1"
DRAIN = "brokers drain 1 --at-a-time 1"


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("moves"), 2, separate_controller=True)) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    return shared_cluster.start()


@pytest.fixture
def shell(cluster):
    shell = Shell(cluster.broker(1).address)
    yield shell
    if topics := [row["topic"] for row in shell.rows("topics list")]:
        shell.run(f"topics delete {' '.join(topics)}")
    shell.run(f"configs unset broker 1 {RATE}")


def throttles(shell, entity):
    rows = shell.rows(f"configs describe {entity}")
    return [row["config"] for row in rows if "throttled" in row["config"]]


def assert_clean(shell, operation):
    wait_for("no move to be left", lambda: shell.rows("reassign list") == [])
    if "rebalance" in operation:
        topics = [f"topic {row['topic']}" for row in shell.rows("topics list")]
        assert [name for entity in ("broker 1", *topics) for name in throttles(shell, entity)] == []


@contextmanager
def slow_move(shell, operation):
    """Starts the operation on a topic of broker 1, and gives it with the partition that takes a long time to move."""
    shell.create("t", "1,1")
    shell.run("perf produce t --records 80 --size 100000")
    assert all(row["records"] > 20 for row in shell.rows("offsets t"))
    if "drain" in operation:
        shell.run(f"configs set broker 1 {RATE}=1000")
        shell.run("configs set topic t leader.replication.throttled.replicas=*")
    with shell.background(operation) as process:
        (move,) = wait_for("a move", lambda: shell.rows("reassign list"))
        yield process, move["partition"]


def finish(process, code):
    said = process.communicate(timeout=DEADLINE)[1]
    assert process.returncode == code, said
    return said


def replicas(cluster, topic="t"):
    return [partition["replicas"] for _, partition in sorted(cluster.topic(topic).items())]


@pytest.mark.parametrize(("operation", "is_created_again"), [(REBALANCE, False), (DRAIN, True)])
def test_the_topic_is_deleted(shell, cluster, operation, is_created_again):
    with slow_move(shell, operation) as (process, _):
        process.send_signal(signal.SIGSTOP)
        shell.run("topics delete t")
        if is_created_again:
            shell.create("t", "1,1")
        process.send_signal(signal.SIGCONT)
        assert "topic t was deleted" in finish(process, 0)
    assert_clean(shell, operation)
    if is_created_again:
        assert replicas(cluster) == [[2], [2]]


def test_the_topic_is_deleted_in_a_resumed_rebalance(shell):
    with slow_move(shell, REBALANCE) as (process, _):
        process.kill()
    with shell.background(REBALANCE) as process:
        assert "0 of 1 partitions moved\n" in iter(process.stderr.readline, "")
        shell.run("topics delete t")
        said = finish(process, 0)
    assert "topic t was deleted" in said and "0 of 0 partitions moved" in said


def test_a_rebalance_names_the_throttles_that_it_removes_and_leaves(shell):
    shell.create("t", "1,2")
    shell.run("configs set topic t leader.replication.throttled.replicas=*")
    shell.run(f"configs set broker 1 {RATE}=99000000")
    shell.run(f"configs set broker default {RATE}=77000000")
    said = shell.run("brokers rebalance").stderr
    shell.run(f"configs unset broker default {RATE}")
    assert f"broker 1 will be removed: {RATE}=99000000" in said and "broker 2" not in said
    assert "topic t will be removed: leader.replication.throttled.replicas=*" in said
    assert f"the default throttle of all brokers stays: {RATE}=77000000" in said
    assert_clean(shell, REBALANCE)


def test_another_client_cancels_the_move(shell, cluster):
    with slow_move(shell, DRAIN) as (process, partition):
        shell.run(f"reassign cancel t {partition}")
        shell.run(f"configs unset broker 1 {RATE}")
        assert f"cannot move t-{partition}: another command cancelled" in finish(process, 1)
    assert_clean(shell, DRAIN)
    assert replicas(cluster)[partition] == [1]


@pytest.mark.parametrize(("operation", "number"), [(REBALANCE, signal.SIGINT), (DRAIN, signal.SIGTERM),
                                                   (REBALANCE, signal.SIGHUP)])
def test_an_interruption_cancels_the_moves(shell, cluster, operation, number):
    with slow_move(shell, operation) as (process, partition):
        process.send_signal(number)
        said = finish(process, 1)
    assert "interrupted" in said and f"cancelled the moves in progress: t-{partition}" in said
    assert_clean(shell, operation)
    assert replicas(cluster) == [[1], [1]]


def test_the_target_broker_dies(shell, cluster):
    with slow_move(shell, f"{REBALANCE} --timeout 3") as (process, partition):
        cluster.broker(2).kill()
        said = finish(process, 1)
    assert said.count("fenced or unregistered broker 2") == 1 and f"t-{partition}" in said.partition("gave up on")[2]
    assert_clean(shell, REBALANCE)
    assert replicas(cluster) == [[1], [1]]


def test_partitions_without_a_leader(shell, cluster):
    shell.create("lost", "2,2,2")
    shell.run("produce lost x")
    cluster.broker(2).kill()
    cluster.broker(2).wipe()
    cluster.start()
    wait_for("no leader", lambda: [row["leader"] for row in shell.rows("topics describe lost")] == [None] * 3)
    assert "without a leader are left out: lost-0, lost-1, lost-2" in shell.run("brokers rebalance").stderr
    assert "lost-0, lost-1, lost-2: there is no leader" in shell.run("brokers drain 2 --timeout 2", code=1).stderr
    assert_clean(shell, "rebalance")


def test_kafkas_tool_clears_the_throttles_of_the_topics_that_remain(shell, tmp_path):
    shell.run("topics create a b --replication-factor 1")
    shell.run("configs set topic b leader.replication.throttled.replicas=*")
    shell.run("topics delete a")
    file = tmp_path / "moves.json"
    file.write_text(json.dumps({"partitions": [{"topic": topic, "partition": 0, "replicas": [1]} for topic in "ab"]}))
    shell.run(f"kafka-reassign-partitions --verify --reassignment-json-file {file}", code=1)
    assert throttles(shell, "topic b") == []
