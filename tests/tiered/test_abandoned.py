"""Acknowledged records whose offsets a successor has used again do not pass as uploaded or deleted."""

import time

import pytest
from conftest import SHORT_TIERING_TIMERS, SMALL
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec
from tiering import Topic, set_aside

from harness import wire
from harness.links import linked_cluster
from harness.processes import REPLICATED, wait_for


def wait_elected(cluster, broker, topic):
    def leader():
        return cluster.topic_as_known_by(broker, topic.name).get(0, {}).get("leader")

    wait_for("the election", lambda: leader() == broker.node_id, 90)


def write(broker, topic, value, acks=-1):
    with broker.connect(60) as connection:
        return wire.produce(connection, topic.name, 0, wire.record_batch([value]), acks=acks)[0] == "NONE"


def delete(broker, topic, below, timeout=2):
    """Returns the request's error. The deletion takes effect although it times out while a live replica is cut off."""
    admin = AdminClient({"bootstrap.servers": broker.address, "log_level": 0})
    (deletion,) = admin.delete_records([TopicPartition(topic.name, 0, below)], operation_timeout=timeout).values()
    error = deletion.exception(60)
    first = TopicPartition(topic.name, 0)
    earliest = {first: OffsetSpec.earliest()}
    wait_for("the deletion", lambda: admin.list_offsets(earliest)[first].result(60).offset == below)
    return error


@pytest.mark.long
@pytest.mark.parametrize("leads", [True, False])
def test_the_loser_of_an_unclean_election_restarts(start, files, leads):
    cluster = start(files, 2, separate_controller=True, default_replication_factor="2")
    topic = Topic(cluster, unclean_leader_election_enable="true", min_insync_replicas=1, remote_storage_enable="false")
    loser, winner = cluster.brokers
    topic.write(1)
    winner.stop()
    abandoned = [topic.written.pop(at) for at in topic.write(3, size=20)]
    loser.stop()
    winner.start()
    wait_elected(cluster, winner, topic)
    topic.alter(remote_storage_enable="true")
    topic.write(6)
    topic.wait_uploaded()
    if leads:
        assert delete(winner, topic, 5, timeout=60) is None
        winner.stop()
        loser.start()
        wait_elected(cluster, loser, topic)
    else:
        topic.alter(unclean_leader_election_enable="false", local_retention_ms=1)
        winner.stop()
        loser.start()
        # Many rounds of local retention, which must do nothing.
        time.sleep(5)
    cluster.start().wait_in_sync(topic.name)
    assert all(value in set_aside(loser) for value in abandoned)


@pytest.mark.long
@pytest.mark.parametrize("below", [5, 2, 7])
def test_the_loser_of_an_unclean_election_still_leads_when_it_learns_of_a_deletion(start, files, below):
    # Without uploads, the loser's records have no other copy.
    cluster = start(files, 2, separate_controller=True, default_replication_factor="2",
                    vltava_remote_storage_upload_interval_ms=600_000)
    topic = Topic(cluster, unclean_leader_election_enable="true", min_insync_replicas=1)
    loser = cluster.leader(topic.name)
    (winner,) = cluster.others(loser)
    topic.write(1)
    winner.stop()
    abandoned = [b"first tail", b"second tail", b"third tail"]
    assert all(write(loser, topic, value) for value in abandoned)
    loser.pause()
    try:
        winner.start()
        wait_elected(cluster, winner, topic)
        for _ in range(6):
            wait_for("a write", lambda: write(winner, topic, b"later"))
        delete(winner, topic, below)
    finally:
        loser.resume()
    wait_for("the loser's return", lambda: len(cluster.topic_as_known_by(winner, topic.name)[0]["isr"]) == 2, 60)
    assert all(value in set_aside(loser) for value in abandoned)


@pytest.mark.long
@pytest.mark.parametrize("below", [2, 5])
def test_a_leader_that_has_handed_over_is_elected_again(tmp_path, files, below):
    settings = SMALL | SHORT_TIERING_TIMERS | files.settings
    with linked_cluster(tmp_path, controllers=1, **settings, **REPLICATED) as (cluster, links):
        topic = Topic(cluster.start(), unclean_leader_election_enable="true")
        former = cluster.leader(topic.name)
        others = cluster.others(former)
        topic.write(1)
        links.cut(former.node_id, [broker.node_id for broker in others])
        tail = [b"first tail", b"second tail"]
        assert all(write(former, topic, value, acks=1) for value in tail)
        cluster.wait_replaced(former, topic.name, timeout=60)
        successor = cluster.leader(topic.name)
        for _ in range(below - 1):
            wait_for("a write", lambda: write(successor, topic, b"later"), 60)
        delete(successor, topic, below)
        for broker in others:
            broker.kill()
        wait_elected(cluster, former, topic)
        wait_for("the tail", lambda: tail[0] in set_aside(former), 10)
        links.heal()
        cluster.start().wait_in_sync(topic.name)
        if below == 2:
            assert topic.read() == {(0, 2): tail[1]}, "a record beyond the deleted offsets stays in the log"
        else:
            assert tail[1] in set_aside(former)
