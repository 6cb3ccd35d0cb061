"""`vltava events` names what happened to brokers, partitions and transactions, and why."""

import json
import re

import pytest
from confluent_kafka import Producer

from harness.commands import vltava
from harness.processes import REPLICATED, Cluster, wait_for
from harness.topics import create_topic, produce

DEADLINE = 120


def events(cluster: Cluster) -> list[dict]:
    return json.loads(vltava(cluster, "events", "--output", "json"))


def find(cluster: Cluster, kind: str, text: str) -> dict:
    def found() -> dict | None:
        return next((event for event in events(cluster) if event["kind"] == kind and text in event["message"]), None)
    return wait_for(f"an event {kind} with {text!r}", found, DEADLINE, interval=0.5)


@pytest.mark.long
def test_each_incident_is_named_with_its_cause(make_cluster):
    # With this session, the leader removes a frozen follower before the controller fences it.
    cluster = make_cluster(separate_controller=True, broker_session_timeout_ms="60000",
                           replica_lag_time_max_ms="8000", transaction_state_log_num_partitions="1", **REPLICATED)
    create_topic(cluster, "orders", 30)
    find(cluster, "controller-elected", "is the active controller")

    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "forgetful",
                         "transaction.timeout.ms": 10_000})
    producer.init_transactions(DEADLINE)
    producer.begin_transaction()
    producer.produce("orders", b"x", partition=0)
    assert producer.flush(DEADLINE) == 0
    assert "orders" in json.dumps(find(cluster, "transaction-timed-out", "transaction of forgetful")["topics"])

    leader = cluster.leader("orders")
    follower = cluster.others(leader)[0]
    follower.pause()
    try:
        produce(leader.address, "orders", [{"value": b"x", "partition": 0}], enable_idempotence=False, acks="all")
    finally:
        follower.resume()
    assert f"broker {follower.node_id} left the ISR" in find(cluster, "isr-shrunk", "it was behind for")["message"]
    find(cluster, "isr-expanded", f"broker {follower.node_id} joined")
    cluster.wait_in_sync("orders")

    logged = {broker: len(broker.log_text()) for broker in cluster.others(leader)}
    leader.kill()
    find(cluster, "broker-fenced", f"broker {leader.node_id} was fenced: a probe")
    find(cluster, "leader-elected", f"from broker {leader.node_id}: broker {leader.node_id} was fenced")
    assert sum(event["kind"] == "leader-elected" for event in events(cluster)) <= 2, "one for each successor"
    leader.start()
    find(cluster, "unclean-restart", f"broker {leader.node_id} restarted")
    cluster.wait_in_sync("orders")
    for broker, start in logged.items():
        assert not re.search("leading|following|isr changed", broker.log_text()[start:]), "no line for each partition"

    create_topic(cluster, "moved", replicas=1)
    source = cluster.leader("moved")
    target = cluster.others(source)[0]
    vltava(cluster, "reassign", "move", "moved", 0, "--replicas", target.node_id)
    route = f"1 partition from broker {source.node_id} to broker {target.node_id}"
    find(cluster, "move-started", f"{route}: a client requested it")
    find(cluster, "leader-elected", "a move removes")
    find(cluster, "move-completed", route)


@pytest.mark.long
def test_an_unclean_election_is_a_warning_with_its_partition(make_cluster):
    cluster = make_cluster(2, separate_controller=True, broker_session_timeout_ms="60000",
                           unclean_leader_election_enable="true", min_insync_replicas="1")
    create_topic(cluster, "orders", replicas=2)
    leader = cluster.leader("orders")
    (follower,) = cluster.others(leader)
    follower.kill()
    produce(leader.address, "orders", [{"value": b"x", "partition": 0}], enable_idempotence=False, acks="all")
    leader.kill()
    follower.start()
    cluster.wait_replaced(leader, "orders", timeout=DEADLINE)
    event = find(cluster, "unclean-election", f"broker {follower.node_id} took the leadership")
    assert (event["is_warning"], event["topics"]) == (True, {"orders": "0"})


@pytest.mark.long
def test_a_rolling_restart_gives_no_warning(make_cluster):
    cluster = make_cluster(broker_session_timeout_ms="60000", **REPLICATED)
    create_topic(cluster, "orders", 30)
    create_topic(cluster, "scratch", 3, replicas=1)
    for broker in cluster.brokers:
        broker.stop()
        broker.start()
        cluster.wait_ready()
        cluster.wait_in_sync("orders", "scratch")
        find(cluster, "broker-registered", f"broker {broker.node_id} restarted after a clean shutdown")
    find(cluster, "partitions-stopped", "is shutting down")
    warnings = {"broker-fenced", "unclean-restart", "unclean-election", "partitions-offline", "under-min-isr"}
    assert [event for event in events(cluster) if event["kind"] in warnings] == []
