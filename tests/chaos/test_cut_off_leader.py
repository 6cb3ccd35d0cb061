"""Clients leave a leader that they can reach and the other brokers cannot."""

import struct
import subprocess
import sys
import time
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

from chaos.network import Network
from harness import wire
from harness.kafka import java_command
from harness.processes import REPLICATED, Cluster, wait_for
from performance.growth import requests

HERE = Path(__file__).parent
#: Shorter than every timeout of the clients, so only the broker can send them to the new leader within it.
FAILOVER_SECONDS = 120
FETCH, HEARTBEAT = 1, 12
NOT_COORDINATOR = 16


def create_on(cluster, leader, topic):
    cluster.ask(lambda connection: wire.metadata(connection, [topic], create=True))
    cluster.wait_in_sync(topic)
    with leader.connect() as connection:
        replicas = [broker.node_id for broker in (leader, *cluster.others(leader))]
        assert wire.reassign(connection, topic, 0, replicas) == "NONE"
        assert wire.elect_preferred(connection, topic, 0) in ("NONE", "ELECTION_NOT_NEEDED")
    wait_for("the preferred leader", lambda: cluster.leader(topic) is leader)


def begin_endless_fetch(connection, topic):
    limits = struct.pack(">iiiib", -1, 600_000, 1 << 20, 1 << 20, 0)
    connection.send(FETCH, 4, limits + struct.pack(">i", 1) + wire.string(topic) + struct.pack(">iiqi", 1, 0, 0, 1))


def fetch_error(response):
    _throttle, _topics, _name = response.int32(), response.int32(), response.string()
    _partitions, _index = response.int32(), response.int32()
    return wire.ERRORS[response.int16()]


def rejects_connections(broker):
    try:
        with broker.connect() as connection:
            wire.api_versions(connection)
    except wire.ConnectionClosed:
        return True
    return False


def check_sends_clients_away(broker, topic):
    wait_for("new connections to be served again", lambda: not rejects_connections(broker), interval=0.2)
    with broker.connect() as connection:
        metadata = wire.metadata(connection, [topic])
        assert set(metadata["brokers"]) == {1, 2, 3}
        # It may be the last survivor, so it offers its committed records.
        assert metadata["topics"][topic][0]["leader"] == broker.node_id
        heartbeat = wire.string("group") + struct.pack(">i", 1) + wire.string("member")
        assert connection.call(HEARTBEAT, 0, heartbeat).int16() == NOT_COORDINATOR
        with pytest.raises(wire.ConnectionClosed):
            wire.metadata(connection, [topic])


@pytest.mark.long(except_ids=["True"])
@pytest.mark.parametrize("is_controller", [False, True])
def test_clients_reach_the_new_leader_and_coordinator_while_the_cut_lasts(tmp_path, is_controller):
    clients = {
        "java": java_command(str(HERE / "RoundTrips.java")),
        "librdkafka": ["setpriv", "--pdeathsig", "KILL", sys.executable, str(HERE / "round_trips.py")],
    }

    def round_trips(name):
        return [int(line) / 1e9 for line in (tmp_path / name).read_text().split("\n")[:-1]]

    def wait_for_round_trips(after, timeout):
        for name in clients:
            wait_for(name, lambda name=name: sum(at > after for at in round_trips(name)) >= 5, timeout)

    with Network(3) as network, ExitStack() as cleanup:
        homes = [network.home(node) for node in network.nodes]
        cluster = Cluster(tmp_path, homes=homes, offsets_topic_num_partitions="1", **REPLICATED)
        cleanup.callback(cluster.destroy)
        controller = cluster.start().broker(cluster.controller())
        leader = controller if is_controller else cluster.others(controller)[0]
        create_on(cluster, leader, "__consumer_offsets")
        create_on(cluster, leader, "idle")
        for name, command in clients.items():
            create_on(cluster, leader, name)
            # The clients have no reason to connect to any other broker before the cut.
            with (tmp_path / name).open("wb") as output:
                process = cleanup.enter_context(subprocess.Popen([*command, leader.address, name], stdout=output))
            cleanup.callback(process.kill)
        wait_for_round_trips(0, timeout=120)
        waiting = cleanup.enter_context(leader.connect())
        begin_endless_fetch(waiting, "idle")
        worker = cleanup.enter_context(leader.connect())
        topic_id = requests.create_share_partitions(worker, "workers", "java", 1)
        assert requests.share_fetch(worker, "workers", "member", 0, topic_id, [0]) == {0}

        for other in cluster.others(leader):
            network.cut_both_ways(leader.node_id, other.node_id)
        cut = time.monotonic()
        worker.socket.settimeout(FAILOVER_SECONDS)
        with pytest.raises(requests.Refused, match="NOT_LEADER_OR_FOLLOWER"):
            requests.share_fetch(worker, "workers", "member", 1, topic_id, [0], accept=True)
        wait_for("new connections to be rejected", lambda: rejects_connections(leader))
        wait_for_round_trips(cut, timeout=FAILOVER_SECONDS)
        pauses = {name: max(end - max(start, cut) for start, end in pairwise(round_trips(name))) for name in clients}
        print(f"pauses in seconds: {pauses}")
        assert fetch_error(waiting.receive()) == "NOT_LEADER_OR_FOLLOWER"
        # This takes ten seconds and does not depend on the role.
        if not is_controller:
            check_sends_clients_away(leader, "java")

        network.heal()
        cluster.wait_ready()
        cluster.wait_in_sync(*clients)
