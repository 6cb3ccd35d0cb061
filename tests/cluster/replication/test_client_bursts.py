"""A follower keeps replicating while thousands of its own clients have requests waiting."""

import struct
from contextlib import ExitStack
from pathlib import Path

import pytest

from harness import wire
from harness.processes import wait_for
from harness.secure import SecureCluster
from harness.topics import create_topic

CLIENTS, EARLIER_CLIENTS = 2000, 1400
FETCH = 1


def partition_led_by(cluster: SecureCluster, topic: str, leader: int) -> int:
    partitions = cluster.topic_as_known_by(cluster.broker(leader), topic)
    return next(index for index, partition in partitions.items() if partition["leader"] == leader)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["fetches", "large produces", "small requests"])
def test_replication_overtakes_a_burst_of_requests(tmp_path: Path, kind: str) -> None:
    with ExitStack() as stack:
        cluster = SecureCluster(tmp_path, 3, "SSL", vltava_data_threads="1")
        stack.callback(cluster.destroy)
        cluster.start()
        follower, leader, admin = cluster.broker(1), cluster.broker(2), cluster.access("admin").librdkafka()
        create_topic(cluster, "busy", 3, replicas=1, client=admin)
        # With three required replicas, no write succeeds without the follower. No flush is part of its wait.
        create_topic(cluster, "live", 3, client=admin, min_insync_replicas="3", vltava_durability="page-cache")
        busy, live = partition_led_by(cluster, "busy", 1), partition_led_by(cluster, "live", 2)
        large, small = wire.record_batch([bytes(1)] * 6000), wire.record_batch([b"x"])
        clients = [stack.enter_context(follower.connect(60)) for _ in range(CLIENTS)]
        producer = stack.enter_context(leader.connect(60))
        wait_for("the busy leader", lambda: wire.produce(clients[0], "busy", busy, large)[0] == "NONE")
        wait_for("the live leader", lambda: wire.produce(producer, "live", live, small)[0] == "NONE")
        for connection in [*clients, producer]:
            wire.api_versions(connection)
            wire.record_arrivals(connection.socket)

        fetch = struct.pack(">iiiibi", -1, 0, 1, 1 << 20, 0, 1) + wire.string("busy")
        api_key, version, body, count = {
            "fetches": (FETCH, 4, fetch + struct.pack(">iiqi", 1, busy, 0, 1 << 20), 2),
            "large produces": (wire.PRODUCE, 3, wire.produce_body("busy", busy, large, acks=1), 1),
            "small requests": (wire.API_VERSIONS, 0, b"", 30),
        }[kind]
        request = struct.pack(">ihhih", 10 + len(body), api_key, version, 0, -1) + body
        follower.pause()
        # The write is amid the burst, because Tokio runs the task that it woke last before the others.
        for client in clients[:EARLIER_CLIENTS]:
            client.socket.sendall(request * count)
        producer.send(wire.PRODUCE, 3, wire.produce_body("live", live, small))
        for client in clients[EARLIER_CLIENTS:]:
            client.socket.sendall(request * count)
        follower.resume()

        acknowledged = wire.arrival(producer.socket)
        served_earlier = sum(wire.arrival(client.socket) < acknowledged for client in clients)
        assert wire.produce_result(producer.receive())[0] == "NONE"
        assert served_earlier < EARLIER_CLIENTS / 2
