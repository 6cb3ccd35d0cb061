"""`vltava groups describe` and the doctor say why a group of librdkafka's consumers rebalances or hangs."""

import pytest
from confluent_kafka import Consumer
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from harness.topics import create_topic

from shell import Shell


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    settings = {"offsets_topic_num_partitions": "1", "group_consumer_heartbeat_interval_ms": "200",
                "group_consumer_min_heartbeat_interval_ms": "200", **SHORT_REBALANCE_DELAY}
    with running(Cluster(tmp_path_factory.mktemp("rebalances"), 1, **settings)) as cluster:
        create_topic(cluster, "work", partitions=2)
        yield cluster


def member(cluster, group, name, protocol="classic", **settings):
    if protocol == "classic":
        settings["heartbeat.interval.ms"] = 200
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "client.id": name,
                         "group.protocol": protocol, **settings})
    # With callbacks, a member gives up its partitions only while it polls.
    consumer.subscribe(["work"], on_assign=lambda *_: None, on_revoke=lambda *_: None)
    return consumer


def settle(*members):
    def is_settled():
        for consumer in members:
            consumer.poll(0.05)
        return all(len(consumer.assignment()) == 2 // len(members) for consumer in members)

    wait_for("the assignment", is_settled)


def line_with(cluster, group, *words):
    def find():
        lines = Shell(cluster.bootstrap).run(f"groups describe {group}").stdout.splitlines()
        return [line for line in lines if all(word in line for word in words)]

    return wait_for(f"a line with {words}", find)[-1]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_the_blocker_and_the_causes_are_named(cluster, protocol):
    busy = member(cluster, protocol, "busy", protocol)
    settle(busy)
    late = member(cluster, protocol, "late", protocol)
    blocked = line_with(cluster, protocol, "waits in a rebalance", "client busy", "rebalance timeout ends in")
    assert busy.memberid() in blocked and ", host " in blocked
    settle(busy, late)
    line_with(cluster, protocol, "rebalanced in", "with 2 members")
    culprit = late.memberid()
    late.close()
    settle(busy)
    line_with(cluster, protocol, "with 1 member:", culprit, ") left")
    assert not [row for row in Shell(cluster.bootstrap).rows("doctor", code=None) if row["check"] == "groups"]
    busy.close()


def test_a_member_with_another_assignor_is_named(cluster):
    first = member(cluster, "mixed", "first")
    settle(first)
    other = member(cluster, "mixed", "other", **{"partition.assignment.strategy": "cooperative-sticky"})
    line_with(cluster, "mixed", "refused", "client other", "[cooperative-sticky]", "with range")
    other.close()
    first.close()


@pytest.mark.long
def test_the_doctor_names_a_member_that_keeps_exceeding_its_poll_interval_and_one_that_hangs(cluster):
    slow = member(cluster, "flapping", "slow", **{"session.timeout.ms": 6000, "max.poll.interval.ms": 6000})
    stuck = member(cluster, "hanging", "stuck")
    settle(stuck)
    waiting = member(cluster, "hanging", "waiting")
    shell = Shell(cluster.bootstrap)
    for _ in range(6):
        settle(slow)
        wait_for("its departure", lambda: not shell.rows("groups members flapping"))
        wait_for("its revocation", lambda: slow.poll(0.05) is None and not slow.assignment())

    def findings():
        found = {row["problem"].split()[1]: row for row in shell.rows("doctor", code=None) if row["check"] == "groups"}
        return len(found) == 2 and found

    found = wait_for("both findings", findings, 120)
    assert "keeps rebalancing" in found["flapping"]["problem"] and "max.poll.interval.ms" in found["flapping"]["fix"]
    assert "client stuck" in found["hanging"]["problem"]
    for consumer in (slow, stuck, waiting):
        consumer.close()
