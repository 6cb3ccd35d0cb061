"""Drains and rebalances end, say why, and clean up when the cluster changes under them."""

import json
import re
import signal
from contextlib import contextmanager

import pytest
from harness import wire
from harness.processes import Cluster, running, wait_for

from shell import DEADLINE, Shell

RATE = "leader.replication.throttled.rate"
THROTTLE = "vltava.balancer.throttle.bytes.per.second"
REBALANCE = "brokers rebalance --throttle 1000 --at-a-time 1"
DRAIN = "brokers drain 1 --at-a-time 1"


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("moves")
    with running(Cluster(directory, 2, separate_controller=True, vltava_balancer_max_disk_percent="100",
                         default_replication_factor="2")) as cluster:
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
    shell.run(f"configs unset broker 1 {RATE} {THROTTLE}")
    shell.run("brokers activate 1 2")
    shell.run("balancer resume")


def throttles(shell, entity):
    rows = shell.rows(f"configs describe {entity}")
    return [row["config"] for row in rows if "throttled" in row["config"]]


def status(shell):
    return json.loads(shell.run("balancer status --output json").stdout)


def draining(shell):
    return [broker["id"] for broker in status(shell)["brokers"] if broker["condition"] == "draining"]


def assert_clean(shell, drained=()):
    wait_for("no move to be left", lambda: shell.rows("reassign list") == [])
    assert not status(shell)["is_rebalancing"] and draining(shell) == list(drained)
    topics = [f"topic {row['topic']}" for row in shell.rows("topics list")]
    assert [name for entity in ("broker 1", *topics) for name in throttles(shell, entity)] == []


@contextmanager
def slow_move(shell, operation):
    """Starts the operation on a topic of broker 1, and gives it with the partition that takes a long time to move."""
    shell.create("t", "1,1")
    shell.run("perf produce t --records 80 --size 100000")
    assert all(row["records"] > 20 for row in shell.rows("offsets t"))
    if "drain" in operation:
        shell.run(f"configs set broker 1 {THROTTLE}=1000")
    with shell.background(operation) as process:
        (move,) = wait_for("a move", lambda: shell.rows("reassign list"))
        yield process, move["partition"]


def finish(process, code):
    said = process.communicate(timeout=DEADLINE)[1]
    assert process.returncode == code, said
    return said


def replicas(cluster, topic="t"):
    return [partition["replicas"] for _, partition in sorted(cluster.topic(topic).items())]


@pytest.mark.long
@pytest.mark.parametrize(("operation", "is_created_again"), [(REBALANCE, False), (DRAIN, True)])
def test_the_topic_is_deleted(shell, cluster, operation, is_created_again):
    with slow_move(shell, operation) as (process, _):
        process.send_signal(signal.SIGSTOP)
        shell.run("topics delete t")
        if is_created_again:
            shell.create("t", "1,1")
        process.send_signal(signal.SIGCONT)
        assert "topic t was deleted" in finish(process, 0)
    assert_clean(shell, drained=[1] if operation == DRAIN else [])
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


@pytest.mark.long
def test_the_throttles_of_users_stay(shell, cluster):
    shell.create("t", "1,1")
    shell.run("configs set topic t leader.replication.throttled.replicas=*")
    shell.run(f"configs set broker 1 {RATE}=99000000")
    entities = ("topic t", "broker 1", "broker 2")
    before = [shell.rows(f"configs describe {entity}") for entity in entities]
    assert "1 of 1 partitions moved" in shell.run("brokers rebalance").stderr
    assert sorted(replicas(cluster)) == [[1], [2]]
    shell.run(DRAIN)
    assert [shell.rows(f"configs describe {entity}") for entity in entities] == before


@pytest.mark.long
def test_the_controller_completes_the_drain_of_a_killed_command(shell, cluster):
    with slow_move(shell, DRAIN) as (process, partition):
        process.kill()
    (move,) = status(shell)["running"]
    assert [move[name] for name in ("partition", "from", "to", "reason")] == [partition, [1], [2], "drain"]
    assert re.search(rf"^t +{partition} +1 +2 +drain +.*B +.*MiB", shell.run("balancer status").stdout, re.MULTILINE)
    shell.run(f"configs unset broker 1 {THROTTLE}")
    wait_for("the drain", lambda: replicas(cluster) == [[2], [2]])
    assert_clean(shell, drained=[1])
    shell.run("topics create new --partitions 4 --replication-factor 1")
    assert replicas(cluster, "new") == [[2]] * 4


@pytest.mark.long
def test_a_drain_repeats_a_move_that_another_client_cancels(shell, cluster):
    with slow_move(shell, DRAIN) as (process, partition):
        shell.run(f"reassign cancel t {partition}")
        shell.run(f"configs unset broker 1 {THROTTLE}")
        assert "2 of 2 partitions moved" in finish(process, 0)
    assert replicas(cluster) == [[2], [2]]


@pytest.mark.long
def test_another_client_ends_the_drain(shell, cluster):
    with slow_move(shell, DRAIN) as (process, _):
        shell.run("brokers activate 1")
        assert "another command has ended the drain of broker 1" in finish(process, 1)
    assert_clean(shell)
    assert replicas(cluster) == [[1], [1]]


@pytest.mark.long
def test_another_client_ends_the_rebalance(shell):
    with slow_move(shell, REBALANCE) as (first, partition), shell.background(REBALANCE) as second:
        assert "0 of 1 partitions moved\n" in iter(second.stderr.readline, "")
        first.terminate()
        assert f"cannot move t-{partition}: another command has ended the rebalance" in finish(second, 1)
    assert_clean(shell)


@pytest.mark.long
def test_a_paused_balancer_starts_no_move(shell, cluster):
    with slow_move(shell, f"{DRAIN} --timeout 3") as (process, partition):
        assert shell.rows("balancer pause") == [{"mode": "continuous", "paused": True, "running_moves": 1}]
        shell.run(f"configs unset broker 1 {THROTTLE}")
        said = finish(process, 1)
    assert "the balancer is paused" in said and "gave up" in said
    assert replicas(cluster)[partition] == [2] and replicas(cluster)[1 - partition] == [1]
    for operation in (DRAIN, REBALANCE):
        assert "`vltava balancer resume`" in shell.run(operation, code=1).stderr
    assert_clean(shell)
    assert len(shell.rows(f"{DRAIN} --dry-run")) == 1
    assert not shell.rows("balancer resume")[0]["paused"]


def test_the_plan_leaves_an_operators_assignment_alone_until_it_is_unpinned(shell):
    shell.run("balancer pause")
    shell.create("t", "1:2,1:2")
    assert shell.rows("balancer plan") == []
    done = shell.run("balancer unpin nope t neither --output json", code=1)
    assert json.loads(done.stdout) == [{"topic": "t", "pinned": False}]
    assert "nope" in done.stderr and "neither" in done.stderr
    (move,) = shell.rows("balancer plan")
    assert [move[name] for name in ("topic", "from", "to", "reason")] == ["t", [1, 2], [2, 1], "leaders"]


def test_a_broker_in_maintenance_gives_up_its_leaderships_and_keeps_its_replicas(shell, cluster):
    shell.create("t", "1:2")
    cluster.wait_in_sync("t")
    assert [(row["broker"], row["condition"]) for row in shell.rows("brokers maintenance 1")] == [(1, "maintenance")]
    wait_for("another leader", lambda: cluster.topic("t")[0]["leader"] == 2)
    assert replicas(cluster) == [[1, 2]]
    assert "broker 1 is left out: its condition is maintenance" in shell.run("brokers rebalance --dry-run").stderr
    assert shell.rows("brokers activate 1")[0]["condition"] == "active"
    shell.run("elect preferred")
    wait_for("the preferred leader", lambda: cluster.topic("t")[0]["leader"] == 1)


def test_a_reassignment_to_a_broker_in_maintenance_completes(shell, cluster):
    shell.create("t", "1:2")
    cluster.wait_in_sync("t")
    shell.run("brokers maintenance 1")
    assert cluster.ask(lambda connection: wire.reassign(connection, "t", 0, [1])) == "NONE"
    wait_for("the reassignment", lambda: replicas(cluster) == [[1]])
    shell.run("brokers activate 1")


@pytest.mark.long
def test_an_interrupted_drain_leaves_a_broker_in_maintenance_as_it_was(shell):
    shell.run("brokers maintenance 1")
    with slow_move(shell, DRAIN) as (process, _):
        process.terminate()
        finish(process, 1)
    assert_clean(shell)
    assert status(shell)["brokers"][0]["condition"] == "maintenance"


@pytest.fixture
def default_hangup():
    """Gives commands the default action for SIGHUP, even if the tests run under `nohup`.

    A child inherits an ignored signal, and `vltava` leaves SIGHUP ignored. A handler becomes the default on exec.
    """
    previous = signal.getsignal(signal.SIGHUP)
    if previous == signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)
    yield
    signal.signal(signal.SIGHUP, previous)


@pytest.mark.long
@pytest.mark.usefixtures("default_hangup")
@pytest.mark.parametrize(("operation", "number"), [(REBALANCE, signal.SIGINT), (DRAIN, signal.SIGTERM),
                                                   (REBALANCE, signal.SIGHUP)])
def test_an_interruption_cancels_the_moves(shell, cluster, operation, number):
    with slow_move(shell, operation) as (process, partition):
        process.send_signal(number)
        said = finish(process, 1)
    assert "interrupted" in said and f"cancelled the moves in progress: t-{partition}" in said
    assert_clean(shell)
    assert replicas(cluster) == [[1], [1]]


@pytest.mark.long
def test_the_target_broker_dies(shell, cluster):
    with slow_move(shell, f"{REBALANCE} --timeout 3") as (process, partition):
        cluster.broker(2).kill()
        said = finish(process, 1)
    assert said.count("fenced or unregistered broker 2") == 1 and f"t-{partition}" in said.partition("gave up on")[2]
    assert_clean(shell)
    assert replicas(cluster) == [[1], [1]]


@pytest.mark.long
def test_partitions_without_a_leader(shell, cluster):
    shell.create("lost", "2,2,2")
    shell.run("produce lost x")
    cluster.broker(2).kill()
    cluster.broker(2).wipe()
    cluster.start()
    wait_for("no leader", lambda: [row["leader"] for row in shell.rows("topics describe lost")] == [None] * 3)
    assert "lost-0, lost-1, lost-2: there is no leader" in shell.run("brokers rebalance").stderr
    assert "lost-0, lost-1, lost-2: there is no leader" in shell.run("brokers drain 2 --timeout 2", code=1).stderr
    assert_clean(shell)


def test_kafkas_tool_clears_the_throttles_of_the_topics_that_remain(shell, tmp_path):
    shell.run("topics create a b --replication-factor 1")
    shell.run("configs set topic b leader.replication.throttled.replicas=*")
    shell.run("topics delete a")
    file = tmp_path / "moves.json"
    file.write_text(json.dumps({"partitions": [{"topic": topic, "partition": 0, "replicas": [1]} for topic in "ab"]}))
    shell.run(f"kafka-reassign-partitions --verify --reassignment-json-file {file}", code=1)
    assert throttles(shell, "topic b") == []
