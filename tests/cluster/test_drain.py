"""Scaling in: `vltava brokers drain` under load, then the broker goes."""

import json
import subprocess
import time

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from harness.history import EAGER, RunningProducer, check, read_all
from harness.processes import REPLICATED, binary, wait_for
from harness.startup import command, rows
from harness.topics import create_topic

TOPIC = "drained"
PARTITIONS = 12
THROTTLE = "vltava.balancer.throttle.bytes.per.second"


def drain(cluster, *arguments: str) -> subprocess.CompletedProcess:
    return subprocess.run(drain_command(cluster, *arguments), capture_output=True, text=True, timeout=180)


def drain_command(cluster, *arguments: str) -> list:
    return [binary(), "brokers", "drain", "--bootstrap-server", cluster.bootstrap, *arguments]


def draining(cluster) -> list[int]:
    status = json.loads(command(cluster.running()[0], "balancer", "status", "--output", "json"))
    return [broker["id"] for broker in status["brokers"] if broker["condition"] == "draining"]


def hosted(cluster, broker: int) -> list[int]:
    return [index for index, partition in cluster.topic(TOPIC).items() if broker in partition["replicas"]]


@pytest.mark.long
def test_a_drained_broker_can_go(make_cluster, report):
    cluster = make_cluster(4, **REPLICATED)
    create_topic(cluster, TOPIC, PARTITIONS)
    producer = RunningProducer(cluster.bootstrap, TOPIC, keys=96, per_second=500).start()
    for partition in range(PARTITIONS):
        wait_for("the first records", lambda: producer.produced_after(0.0, partition))
    on_four = hosted(cluster, 4)
    assert on_four, "the fourth broker hosts something"

    planned = drain(cluster, "4", "--dry-run", "--output", "json")
    assert planned.returncode == 0, planned
    moves = json.loads(planned.stdout)
    assert [move["partition"] for move in moves] == on_four
    assert all(4 in move["from"] and 4 not in move["to"] and len(set(move["to"])) == 3 for move in moves)
    assert hosted(cluster, 4) == on_four, "a dry run moves nothing"

    began = time.monotonic()
    drained = drain(cluster, "4", "--at-a-time", "4")
    assert drained.returncode == 0, drained
    report(f"drained {len(on_four)} partitions in {time.monotonic() - began:.1f} s")
    assert f"{len(on_four)} of {len(on_four)} partitions moved" in drained.stderr
    assert "no replica is left on 4" in drained.stderr
    assert "broker 4 votes in the metadata quorum" in drained.stderr
    wait_for("everybody to know", lambda: not hosted(cluster, 4))
    assert all(len(partition["replicas"]) == 3 for partition in cluster.topic(TOPIC).values())
    assert draining(cluster) == [4]

    cluster.broker(4).stop()
    stopped = time.monotonic()
    for partition in range(PARTITIONS):
        wait_for("writes to go on", lambda: producer.produced_after(stopped, partition))
    cluster.wait_in_sync(TOPIC)
    producer.stop()
    report(check(producer, read_all(cluster.bootstrap, TOPIC, PARTITIONS), []))


def test_what_would_break_a_replication_factor_is_refused(cluster):
    create_topic(cluster, TOPIC, 2)
    before = cluster.topic(TOPIC)
    for arguments in (["3"], ["3", "--dry-run"], ["2", "3"]):
        refused = drain(cluster, *arguments)
        assert refused.returncode == 1, refused
        assert f"{TOPIC}-0, {TOPIC}-1: each has 3 replicas" in refused.stderr and "add a broker" in refused.stderr
    assert cluster.topic(TOPIC) == before and draining(cluster) == []
    unknown = drain(cluster, "9")
    assert unknown.returncode == 1 and "there is no broker 9" in unknown.stderr


@pytest.mark.long
def test_a_drain_that_was_broken_off_goes_on(make_cluster):
    cluster = make_cluster(4, default_replication_factor="2", min_insync_replicas="1")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 2)])[TOPIC].result(30)
    cluster.wait_in_sync(TOPIC)
    broken_off = subprocess.Popen(drain_command(cluster, "4", "--at-a-time", "1"), stderr=subprocess.DEVNULL)
    wait_for("the drain to begin", lambda: draining(cluster) == [4])
    broken_off.kill()
    broken_off.wait()
    assert drain(cluster, "4").returncode == 0
    wait_for("everybody to know", lambda: not hosted(cluster, 4))
    again = drain(cluster, "4")
    assert again.returncode == 0 and "no replica is left on 4" in again.stderr


@pytest.mark.long
def test_a_drain_outlasts_the_death_of_its_broker_which_was_the_controller(make_cluster):
    cluster = make_cluster(min_insync_replicas="1", vltava_balancer_max_disk_percent="100",
                           default_replication_factor="3")
    create_topic(cluster, TOPIC, 3, replicas=2)
    leaving = cluster.broker(cluster.controller())
    other = cluster.others(leaving)[0]
    command(other, "perf", "produce", TOPIC, "--records", "120", "--size", "100000")
    command(other, "configs", "set", "broker", "default", f"{THROTTLE}=1000")
    line = drain_command(cluster, str(leaving.node_id), "--timeout", "60")
    with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as process:
        try:
            wait_for("a move", lambda: rows(other, "reassign", "list"))
            leaving.kill()
            wait_for("another controller", lambda: cluster.controller() != leaving.node_id)
            command(other, "configs", "unset", "broker", "default", THROTTLE)
            said = process.communicate(timeout=120)[1]
        finally:
            process.kill()
    assert process.returncode == 0 and f"no replica is left on {leaving.node_id}" in said, said
    wait_for("everybody to know", lambda: not hosted(cluster, leaving.node_id))
    cluster.wait_in_sync(TOPIC)
    assert sum(row["records"] for row in rows(other, "offsets", TOPIC)) == 120


def test_a_dead_broker_is_drained(make_cluster):
    cluster = make_cluster(min_insync_replicas="1", default_replication_factor="3")
    create_topic(cluster, TOPIC, 3, replicas=2)
    count = len(hosted(cluster, 3))
    assert count > 0
    cluster.broker(3).kill()
    wait_for("broker 3 to be fenced", lambda: 3 not in cluster.live_brokers(cluster.broker(1)))
    drained = drain(cluster, "3")
    assert drained.returncode == 0 and f"{count} of {count} partitions moved" in drained.stderr, drained
    wait_for("everybody to know", lambda: not hosted(cluster, 3))
    unregister = [binary(), "kafka-cluster", "unregister", "--id", "3", "--bootstrap-server", cluster.broker(1).address]
    subprocess.run(unregister, check=True, timeout=90)
    wait_for("the drain to be forgotten", lambda: draining(cluster) == [])
