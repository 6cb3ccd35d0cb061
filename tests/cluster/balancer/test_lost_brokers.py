"""After an outage from which brokers do not return, the balancer or the doctor's advice restores full replication."""

import json
import shlex

import pytest
from test_balancer import add_node

from harness import doctor, wire
from harness.balancing import configure
from harness.commands import run_vltava, vltava
from harness.processes import REPLICATED, Cluster, kill_together, wait_for
from harness.topics import consume, create_topic, produce

TOPIC = "idle"

#: The second partition stays empty, as most of `__consumer_offsets` do.
PARTITIONS = 2


def outage(cluster: Cluster, lost: list[int]) -> list[bytes | None]:
    """Kills all nodes, starts all but the lost ones, and adds a broker for each of those. Returns the values."""
    create_topic(cluster, TOPIC, PARTITIONS, 3)
    reports = produce(cluster, TOPIC, [{"value": str(number).encode(), "partition": 0} for number in range(20)])
    kill_together(cluster.nodes)
    cluster.brokers[:] = [broker for broker in cluster.brokers if broker.node_id not in lost]
    cluster.start()
    for node_id in lost:
        add_node(cluster, node_id + 10)
    return [report.value() for report in reports]


def findings(cluster: Cluster, check: str) -> list[dict]:
    done = run_vltava("doctor", "-b", cluster.bootstrap, "-o", "json", "--timeout", 6, code=None)
    return [row for row in json.loads(done.stdout) if row["check"] == check]


def follow(cluster: Cluster, words: str) -> None:
    """Runs the first command with these words that the doctor prints for a broker."""
    def printed() -> list[str]:
        return [row["command"] for row in findings(cluster, "brokers") if words in (row["command"] or "")]

    run_vltava(*shlex.split(wait_for(f"the advice to {words}", printed, 90, interval=1)[0])[1:])


def assert_restored(cluster: Cluster, written: list[bytes | None]) -> None:
    running = {broker.node_id for broker in cluster.running()}

    def members() -> list[tuple[set[int], set[int]]]:
        return [(set(partition["replicas"]), set(partition["isr"])) for partition in cluster.topic(TOPIC).values()]

    wait_for("three replicas in sync", lambda: members() == [(running, running)] * PARTITIONS, 60)
    assert [record.value() for record in consume(cluster, TOPIC, len(written))] == written
    doctor.wait_cleared(cluster, "^(critical|warning) (partitions|balancer)|set-aside")


@pytest.mark.long
def test_the_balancer_replaces_a_lost_broker_in_idle_partitions(make_cluster):
    cluster = make_cluster(**REPLICATED, vltava_balancer_max_disk_percent="100")
    written = outage(cluster, [3])
    configure(cluster, dead_broker_timeout_ms=3000)
    assert_restored(cluster, written)


@pytest.mark.long
@pytest.mark.parametrize("lost", [[3], [2, 3]], ids=["one", "two"])
def test_the_printed_remedies_replace_lost_brokers(make_cluster, lost):
    # Two lost brokers of three would take the quorum with them.
    cluster = make_cluster(separate_controller=len(lost) > 1, **REPLICATED, vltava_balancer_max_disk_percent="100")
    written = outage(cluster, lost)
    follow(cluster, "drain")
    assert_restored(cluster, written)
    for _ in lost:
        follow(cluster, "unregister")
    doctor.wait_cleared(cluster, "is fenced")


@pytest.mark.long
def test_a_replaced_broker_returns_without_an_alarm(make_cluster):
    """The survivors' high watermarks are from before the last leader's epoch."""
    cluster = make_cluster(separate_controller=True, **REPLICATED, vltava_balancer_max_disk_percent="100",
                           replica_high_watermark_checkpoint_interval_ms="3600000")
    create_topic(cluster, TOPIC, 1, 3)
    produce(cluster, TOPIC, [{"value": b"first epoch"}])
    cluster.leader(TOPIC).kill()
    produce(cluster, TOPIC, [{"value": b"second epoch"}])
    last_leader = cluster.leader(TOPIC)
    survivors = [*cluster.controllers, *cluster.others(last_leader)]
    cluster.start().wait_in_sync(TOPIC)
    kill_together(survivors)
    last_leader.stop()

    cluster.brokers.remove(last_leader)
    cluster.start()
    add_node(cluster, 4)
    follow(cluster, "drain")
    cluster.brokers.append(last_leader)
    last_leader.start()
    wait_for("the old log's removal", lambda: not (last_leader.data / f"{TOPIC}-0").exists(), 60)
    assert not list(last_leader.data.glob("*-stray"))
    assert [record.value() for record in consume(cluster, TOPIC, 2)] == [b"first epoch", b"second epoch"]


@pytest.mark.long
def test_a_drain_names_what_waits_for_a_broker_in_maintenance(make_cluster):
    cluster = make_cluster(separate_controller=True, **REPLICATED, vltava_balancer_max_disk_percent="100")
    create_topic(cluster, TOPIC, 1, 3)
    add_node(cluster, 4)
    vltava(cluster, "brokers", "maintenance", 2)
    cluster.broker(2).stop()
    cluster.broker(3).kill()
    doctor.wait_named(cluster, "broker 3 is fenced")
    assert any("bring back broker 2 first" in row["fix"] for row in findings(cluster, "brokers"))
    preview = run_vltava("brokers", "drain", 3, "--dry-run", "-b", cluster.bootstrap)
    assert f"cannot move {TOPIC}-0: the replica on broker 2 is down" in preview.stderr


@pytest.mark.long
def test_a_replaced_broker_keeps_its_acks_1_tail_unless_the_topic_is_deleted(make_cluster):
    cluster = make_cluster(separate_controller=True, broker_session_timeout_ms="6000",
                           vltava_balancer_max_disk_percent="100")
    topics = [TOPIC, "deleted"]
    for topic in topics:
        vltava(cluster, "kafka-topics", "--create", "--topic", topic, "--replica-assignment", "1:2:3")
    cluster.wait_in_sync(*topics)
    leader, *followers = cluster.brokers
    for follower in followers:
        follower.pause()
    with leader.connect() as connection:
        for topic in topics:
            assert wire.produce(connection, topic, 0, wire.record_batch([b"tail"]), acks=1)[0] == "NONE"
    kill_together([*cluster.controllers, *followers])
    leader.stop()

    cluster.brokers.remove(leader)
    cluster.start()
    add_node(cluster, 4)
    vltava(cluster, "kafka-topics", "--delete", "--topic", "deleted")
    follow(cluster, "drain")
    cluster.brokers.append(leader)
    leader.start()
    doctor.wait_named(cluster, r"last copy \(items: 1\)")
    assert len(list(leader.data.glob(f"{TOPIC}-0.*-stray"))) == 1
