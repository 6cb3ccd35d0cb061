"""A reassignment or a maintenance that replaces the leader loses no `acks=1` record, although the next leader lags."""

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


@pytest.mark.parametrize("change", ["move", "removal", "maintenance"])
def test_the_successor_has_every_acks_1_record(make_cluster, change):
    cluster = make_cluster(3, broker_session_timeout_ms="30000", vltava_balancer_mode="off", **REPLICATED)
    # The controller is the new replica, so that the pause causes no election in the quorum.
    new = cluster.broker(cluster.controller())
    leader, successor = cluster.others(new)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    topic = NewTopic(TOPIC, 1, replica_assignment=[[leader.node_id, successor.node_id]],
                     config={"min.insync.replicas": "1"})
    admin.create_topics([topic])[TOPIC].result(30)
    cluster.wait_in_sync(TOPIC)

    successor.pause()
    producer, errors = Producer({"bootstrap.servers": leader.address, "acks": 1, **EAGER}), []
    written = {(0, offset): filler(0, offset) for offset in range(RECORDS)}
    for value in written.values():
        producer.produce(TOPIC, value, partition=0, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors)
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
