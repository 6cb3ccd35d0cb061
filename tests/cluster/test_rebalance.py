"""Scaling out: `vltava brokers rebalance` spreads partitions onto a broker that has none."""

import json
import subprocess
from collections import Counter

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType

from harness.history import EAGER
from harness.log_files import assert_replicas_identical
from harness.processes import Cluster, binary, wait_for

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


def test_an_interrupted_rebalance_finishes_and_leaves_no_throttle(cluster):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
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
            wait_for("the throttle", lambda: throttles(admin).get("3 follower.replication.throttled.rate") == "1000")
        finally:
            slow.kill()
    assert rows(cluster, "reassign", "list"), "the throttle holds the moves back"

    resumed = run(cluster, "brokers", "rebalance")
    assert resumed.returncode == 0 and "partitions moved" in resumed.stderr, resumed
    assert "left out" not in resumed.stderr
    wait_for("the throttle to be gone", lambda: not throttles(admin))
    cluster.wait_in_sync(TOPIC)
    partitions = cluster.topic(TOPIC).values()
    assert Counter(broker for partition in partitions for broker in partition["replicas"]) == {1: 4, 2: 4, 3: 4}
    assert Counter(partition["leader"] for partition in partitions) == {1: 2, 2: 2, 3: 2}
    assert rows(cluster, "brokers", "rebalance", "--dry-run") == []
    assert sum(partition["records"] for partition in rows(cluster, "offsets", TOPIC)) == PARTITIONS * 20
    cluster.stop()
    assert_replicas_identical(cluster, TOPIC, PARTITIONS)


def test_fenced_draining_and_excluded_brokers_get_nothing(make_cluster):
    cluster = make_cluster(4, min_insync_replicas="1")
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
    # A move off broker 3 that stays in progress, because its target is down.
    assert run(cluster, "reassign", "move", "drained", "0", "--replicas", "4").returncode == 0
    wait_for("broker 3 to count as draining", lambda: targets() == set())
