"""Scaling out: `vltava brokers rebalance` spreads partitions onto a broker that has none.

On Apache Kafka, which has no balancer, the command plans and moves by itself.
"""

import json
import subprocess
from collections import Counter

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType

from harness.history import EAGER
from harness.kafka import KafkaCluster
from harness.log_files import assert_replicas_identical
from harness.processes import REPLICATED, Cluster, binary, running, wait_for
from harness.small_disk import SmallDisk

TOPIC = "spread"
PARTITIONS = 6


def command(cluster: Cluster, *arguments: str) -> list[str]:
    return [str(binary()), *arguments, "--bootstrap-server", cluster.bootstrap]


def run(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess:
    return subprocess.run(command(cluster, *arguments), capture_output=True, text=True, timeout=120)


def rows(cluster: Cluster, *arguments: str) -> list[dict]:
    finished = run(cluster, *arguments, "--output", "json")
    assert finished.returncode == 0, finished
    return json.loads(finished.stdout)


def create_on_two_brokers(cluster: Cluster, admin: AdminClient) -> None:
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, replica_assignment=[[1, 2]] * PARTITIONS)])[TOPIC].result(30)
    cluster.wait_in_sync(TOPIC)


def throttles(admin: AdminClient) -> dict[str, str]:
    resources = [ConfigResource(ResourceType.TOPIC, TOPIC), *(ConfigResource(ResourceType.BROKER, id) for id in "123")]
    return {
        f"{resource.name} {name}": entry.value
        for resource in resources for name, entry in admin.describe_configs([resource])[resource].result(30).items()
        if "replication.throttled" in name and not entry.is_default
    }


@pytest.fixture
def kafka(tmp_path):
    """On a disk of its own, because the command moves nothing to one that is nearly full."""
    disk = SmallDisk(tmp_path / "disk", 1024)
    try:
        with running(KafkaCluster(disk.path, 3, min_insync_replicas="1", default_replication_factor="3")) as cluster:
            yield cluster
    finally:
        disk.unmount()


def kill_a_slow_rebalance(cluster: Cluster, admin: AdminClient) -> None:
    create_on_two_brokers(cluster, admin)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", **EAGER})
    for number in range(PARTITIONS * 20):
        producer.produce(TOPIC, value=bytes(100_000), partition=number % PARTITIONS)
    assert producer.flush(60) == 0

    before = cluster.topic(TOPIC)
    assert sum(3 in move["to"] for move in rows(cluster, "brokers", "rebalance", "--dry-run")) == 4
    assert cluster.topic(TOPIC) == before and not throttles(admin)

    # At this rate a partition takes half an hour.
    with subprocess.Popen(command(cluster, "brokers", "rebalance", "--throttle", "1000", "--at-a-time", "2")) as slow:
        try:
            wait_for("two moves", lambda: sum(move["adding"] == [3] for move in rows(cluster, "reassign", "list")) == 2)
        finally:
            slow.kill()
    assert rows(cluster, "reassign", "list"), "the throttle holds the moves back"


def resume_the_rebalance(cluster: Cluster, admin: AdminClient) -> str:
    resumed = run(cluster, "brokers", "rebalance")
    assert resumed.returncode == 0 and "partitions moved" in resumed.stderr, resumed
    assert "left out" not in resumed.stderr
    wait_for("the throttle to be gone", lambda: not throttles(admin))
    cluster.wait_in_sync(TOPIC)
    partitions = cluster.topic(TOPIC).values()
    assert Counter(broker for partition in partitions for broker in partition["replicas"]) == {1: 4, 2: 4, 3: 4}
    wait_for("even leaders", lambda: Counter(p["leader"] for p in cluster.topic(TOPIC).values()) == {1: 2, 2: 2, 3: 2})
    assert rows(cluster, "brokers", "rebalance", "--dry-run") == []
    assert sum(partition["records"] for partition in rows(cluster, "offsets", TOPIC)) == PARTITIONS * 20
    return resumed.stderr


@pytest.mark.long
def test_a_killed_rebalance_finishes_and_sets_no_throttle(make_cluster):
    cluster = make_cluster(vltava_balancer_max_disk_percent="100", **REPLICATED)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    kill_a_slow_rebalance(cluster, admin)
    assert not throttles(admin)
    assert resume_the_rebalance(cluster, admin).endswith("the rebalance is complete\n")
    cluster.stop()
    assert_replicas_identical(cluster, TOPIC, PARTITIONS)


def test_a_rebalance_names_the_goal_that_it_cannot_reach(make_cluster):
    cluster = make_cluster(2, vltava_balancer_min_imbalance_bytes="1000", vltava_balancer_max_disk_percent="100",
                           default_replication_factor="2")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    admin.create_topics([NewTopic(TOPIC, 1, replica_assignment=[[1]])])[TOPIC].result(30)
    assert run(cluster, "perf", "produce", TOPIC, "--records", "10", "--size", "100000").returncode == 0
    done = run(cluster, "brokers", "rebalance")
    assert done.returncode == 0 and "warning: broker 1 keeps more bytes than broker 2" in done.stderr, done
    assert done.stderr.endswith("the rebalance is complete, as far as the cluster allows\n")


@pytest.mark.long
def test_the_command_rebalances_and_drains_a_cluster_without_a_balancer(kafka):
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap, **EAGER})
    assert "this cluster has no balancer" in run(kafka, "balancer", "status").stderr
    kill_a_slow_rebalance(kafka, admin)
    wait_for("the throttle", lambda: throttles(admin).get("3 follower.replication.throttled.rate") == "1000")
    said = resume_the_rebalance(kafka, admin)
    assert "the throttle of broker 3 will be removed" in said and f"throttle of topic {TOPIC} will be removed" in said

    refused = run(kafka, "brokers", "drain", "2", "3")
    assert refused.returncode == 1 and "add a broker" in refused.stderr, refused
    assert len(rows(kafka, "brokers", "drain", "3", "--dry-run")) == 4
    drained = run(kafka, "brokers", "drain", "3", "--at-a-time", "2")
    assert drained.returncode == 0 and "4 of 4 partitions moved" in drained.stderr, drained
    wait_for("everybody to know", lambda: all(3 not in p["replicas"] for p in kafka.topic(TOPIC).values()))

    slow = command(kafka, "brokers", "rebalance", "--throttle", "1", "--at-a-time", "4")
    with subprocess.Popen(slow, stderr=subprocess.PIPE, text=True) as interrupted:
        wait_for("a move", lambda: rows(kafka, "reassign", "list"))
        interrupted.terminate()
        assert "cancelled the moves in progress" in interrupted.communicate(timeout=60)[1]
    wait_for("the clean-up", lambda: not throttles(admin) and not rows(kafka, "reassign", "list"))


def test_fenced_draining_and_excluded_brokers_get_nothing(make_cluster):
    cluster = make_cluster(4, min_insync_replicas="1", default_replication_factor="3")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    create_on_two_brokers(cluster, admin)
    admin.create_topics([NewTopic("drained", 1, replica_assignment=[[3]])])["drained"].result(30)
    cluster.wait_in_sync("drained")

    def targets(*arguments: str) -> set[int]:
        moves = rows(cluster, "brokers", "rebalance", "--dry-run", *arguments)
        return {broker for move in moves for broker in move["to"] if broker not in move["from"]}

    assert targets() == {3, 4}
    assert targets("--exclude", "3") == {4}
    unknown = run(cluster, "brokers", "rebalance", "--exclude", "9")
    assert unknown.returncode == 1 and "there is no broker 9" in unknown.stderr
    cluster.broker(4).stop()
    wait_for("broker 4 to be fenced", lambda: targets() == {3})
    drained = run(cluster, "brokers", "drain", "3")
    assert drained.returncode == 0, drained
    assert targets() == set()
    assert run(cluster, "brokers", "activate", "3").returncode == 0
    assert targets() == {3}
