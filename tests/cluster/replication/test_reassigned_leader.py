"""A planned change of leader loses no `acks=1` record, although the next leader lags."""

import signal
import subprocess
import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness import wire
from harness.balancing import assignment, filler
from harness.history import EAGER, read_all
from harness.processes import REPLICATED, binary, wait_for

TOPIC = "reassigned"

#: More than the sockets of a paused follower hold.
RECORDS = 256


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(3, broker_session_timeout_ms="30000", vltava_balancer_mode="off", **REPLICATED)


def write_while_paused(cluster, leader, successor, *others):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    topic = NewTopic(TOPIC, 1, replica_assignment=[[broker.node_id for broker in (leader, successor, *others)]],
                     config={"min.insync.replicas": "1"})
    admin.create_topics([topic])[TOPIC].result(30)
    cluster.wait_in_sync(TOPIC)

    successor.pause()
    producer, errors = Producer({"bootstrap.servers": leader.address, "acks": 1, **EAGER}), []
    written = {(0, offset): filler(0, offset) for offset in range(RECORDS)}
    for value in written.values():
        producer.produce(TOPIC, value, partition=0, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors)
    return written


@pytest.mark.long(except_ids=["move"])
@pytest.mark.parametrize("change", ["move", "removal", "maintenance"])
def test_the_successor_has_every_acks_1_record(cluster, change):
    # The controller is the new replica, so that the pause causes no election in the quorum.
    new = cluster.broker(cluster.controller())
    leader, successor = cluster.others(new)
    written = write_while_paused(cluster, leader, successor)
    target = [successor.node_id, *{"move": [new.node_id], "removal": [], "maintenance": [leader.node_id]}[change]]
    with new.connect() as connection:
        assert wire.reassign(connection, TOPIC, 0, target) == "NONE"
    if change == "maintenance":
        command = [binary(), "brokers", "maintenance", str(leader.node_id), "--bootstrap-server", new.address]
        maintenance = subprocess.Popen(command)
    # The time for a wrong election. A slow machine can only hide one.
    time.sleep(3)
    if change == "maintenance":
        assert maintenance.poll() is None or cluster.topic_as_known_by(new, TOPIC)[0]["isr"] == [leader.node_id]
    successor.resume()
    assert change != "maintenance" or maintenance.wait(90) == 0

    wait_for("the reassignment", lambda: assignment(cluster, TOPIC) == {0: target}, 60)
    cluster.wait_replaced(leader, TOPIC)
    cluster.wait_in_sync(TOPIC)
    assert sorted(read_all(cluster.bootstrap, TOPIC, 1)) == sorted(written)


@pytest.mark.long
def test_a_preferred_election_fails_while_its_successor_lags(cluster):
    controller = cluster.broker(cluster.controller())
    leader, successor = cluster.others(controller)
    written = write_while_paused(cluster, leader, successor)
    with controller.connect(60) as connection:
        assert wire.reassign(connection, TOPIC, 0, [successor.node_id, leader.node_id]) == "NONE"
        assert wire.elect_preferred(connection, TOPIC, 0) == "PREFERRED_LEADER_NOT_AVAILABLE"
        successor.resume()
        wait_for("the election", lambda: wire.elect_preferred(connection, TOPIC, 0) == "NONE", 60)
        assert wire.metadata(connection, [TOPIC])["topics"][TOPIC][0]["leader"] == successor.node_id
    assert sorted(read_all(cluster.bootstrap, TOPIC, 1)) == sorted(written)


def test_a_stopping_leader_is_replaced_by_the_follower_that_has_caught_up(cluster):
    controller = cluster.broker(cluster.controller())
    leader, lagging = cluster.others(controller)
    written = write_while_paused(cluster, leader, lagging, controller)
    # A shutdown waits only five seconds, in which a slow machine may not copy all records.
    end_offset = f'vltava_log_end_offset{{topic="{TOPIC}"'
    wait_for("the follower to catch up", lambda: controller.metric(end_offset) == RECORDS)
    assert lagging.node_id in cluster.topic_as_known_by(controller, TOPIC)[0]["isr"]
    leader.signal(signal.SIGTERM)
    wait_for("the election", lambda: cluster.topic_as_known_by(controller, TOPIC)[0]["leader"] != leader.node_id)
    lagging.resume()
    leader.stop()
    assert cluster.leader(TOPIC) is controller
    assert sorted(read_all(cluster.bootstrap, TOPIC, 1)) == sorted(written)
