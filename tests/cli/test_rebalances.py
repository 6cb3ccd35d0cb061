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
        lines = Shell(cluster.bootstrap).run(f"groups describe {group}").stderr.splitlines()
        return [line for line in lines if all(word in line for word in words)]

    return wait_for(f"a line with {words}", find)[-1]


@pytest.mark.long(except_ids=["classic"])
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_the_blocker_and_the_causes_are_named(cluster, protocol):
    busy = member(cluster, protocol, "busy", protocol)
    settle(busy)
    late = member(cluster, protocol, "late", protocol)
    blocked = line_with(cluster, protocol, "waits in a rebalance", "client busy", "max.poll.interval.ms) ends in")
    assert f"client busy at 127.0.0.1 (member ...{busy.memberid()[-6:]})" in blocked
    assert len(Shell(cluster.bootstrap).run(f"groups describe {protocol}").stdout.splitlines()) == 3, "only the table"
    settle(busy, late)
    line_with(cluster, protocol, "rebalanced in", "with 2 members")
    culprit = late.memberid()
    late.close()
    settle(busy)
    line_with(cluster, protocol, f"{culprit[-6:]}) left")
    line_with(cluster, protocol, "with 1 member; causes: 1 left")
    assert not [row for row in Shell(cluster.bootstrap).rows("doctor", code=None) if row["check"] == "groups"]
    busy.close()


def test_a_member_with_another_assignor_is_named(cluster):
    first = member(cluster, "mixed", "first")
    settle(first)
    other = member(cluster, "mixed", "other", **{"partition.assignment.strategy": "cooperative-sticky"})
    line_with(cluster, "mixed", "refused", "client other", "strategy is cooperative-sticky, but the group uses range")
    other.close()
    first.close()


def test_a_fenced_static_member_is_named(cluster):
    first = member(cluster, "static", "first", **{"group.instance.id": "pod-0"})
    settle(first)
    second = member(cluster, "static", "second", **{"group.instance.id": "pod-0"})
    line_with(cluster, "static", "refused client first at 127.0.0.1 (instance pod-0", "FENCED_INSTANCE_ID")
    # librdkafka hangs in `close` while a callback is pending.
    settle(second)
    second.close()
    first.close()


@pytest.mark.long
def test_the_doctor_names_a_slow_a_stuck_and_a_refused_member(cluster):
    slow = member(cluster, "flapping", "slow", **{"session.timeout.ms": 6000, "max.poll.interval.ms": 6000})
    stuck = member(cluster, "hanging", "stuck")
    settle(stuck)
    waiting = member(cluster, "hanging", "waiting")
    refused = member(cluster, "hanging", "refused", **{"partition.assignment.strategy": "cooperative-sticky"})
    shell = Shell(cluster.bootstrap)
    for _ in range(6):
        settle(slow)
        wait_for("its departure", lambda: not shell.rows("groups members flapping"))
        wait_for("its revocation", lambda: slow.poll(0.05) is None and not slow.assignment())

    def findings():
        rows = [row for row in shell.rows("doctor", code=None) if row["check"] == "groups"]
        found = {" ".join(row["problem"].split()[1:4]): row for row in rows}
        return len(found) == 3 and found

    found = wait_for("all findings", findings, 120, 1)
    assert "max.poll.interval.ms" in found["flapping keeps rebalancing:"]["fix"]
    assert "client stuck" in found["hanging waits in"]["problem"]
    assert "client refused" in found["hanging keeps refusing"]["problem"]
    settle(slow)
    for consumer in (slow, refused, waiting, stuck):
        consumer.poll(0.2)
        consumer.close()
