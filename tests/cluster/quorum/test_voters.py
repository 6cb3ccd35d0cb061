"""Changing the voters of a running cluster (KIP-853), with Apache Kafka's kafka-metadata-quorum and with ours."""

import json
import subprocess

import pytest

from harness.kafka import java_command
from harness.processes import REPLICATED, Broker, Cluster, binary, free_ports, kill_together, wait_for
from harness.topics import create_topic


def ours(*arguments: str) -> subprocess.CompletedProcess:
    return subprocess.run([binary(), "kafka-metadata-quorum", *arguments], capture_output=True, text=True, timeout=90)


def kafkas(*arguments: str) -> subprocess.CompletedProcess:
    command = java_command("org.apache.kafka.tools.MetadataQuorumCommand", *arguments)
    return subprocess.run(command, capture_output=True, text=True, timeout=90)


def quorum(via: Broker) -> dict[int, dict]:
    command = [binary(), "quorum", "--bootstrap-server", via.address, "--output", "json"]
    return {row["node"]: row for row in json.loads(subprocess.run(command, capture_output=True).stdout or "[]")}


def voters(via: Broker) -> set[int]:
    return {node for node, row in quorum(via).items() if row["role"] != "learner"}


def add(tool, via: Broker, node: Broker) -> subprocess.CompletedProcess:
    settings = str(node.directory / "server.properties")
    return tool("--bootstrap-server", via.address, "--command-config", settings, "add-controller")


def remove(tool, via: Broker, node_id: int, directory: str | None = None) -> subprocess.CompletedProcess:
    directory = directory or wait_for(f"node {node_id}", lambda: quorum(via).get(node_id))["directory"]
    return tool("--bootstrap-server", via.address, "remove-controller", "-i", str(node_id), f"-d={directory}")


def start_learner(cluster: Cluster, node_id: int, is_broker: bool = True) -> Broker:
    """A node with the controller role that finds the quorum through bootstrap servers."""
    client_port, peer_port = free_ports(2)
    home = cluster.directory / f"node-{node_id}"
    settings = dict(cluster.brokers[0].settings)
    servers = [voter.partition("@")[2] for voter in settings.pop("controller.quorum.voters").split(",")]
    node = Broker(node_id, home, settings | {
        "node.id": str(node_id),
        "process.roles": "broker,controller" if is_broker else "controller",
        "listeners": f"PLAINTEXT://127.0.0.1:{client_port}," * is_broker + f"CONTROLLER://127.0.0.1:{peer_port}",
        "controller.quorum.bootstrap.servers": ",".join(servers),
        "log.dirs": str(home / "data"),
        "vltava.http.listener": "",
    }, client_port)
    (cluster.brokers if is_broker else cluster.controllers).append(node)
    node.start()
    identity = node.data / "meta.properties"
    wait_for("the node to join", lambda: identity.exists() and "feature." in identity.read_text())
    cluster.wait_ready()
    return node


def restart(cluster: Cluster, nodes: list[Broker]) -> None:
    kill_together(nodes)
    for node in nodes:
        node.start()
    cluster.wait_ready()


def wait_until_caught_up(via: Broker, node_id: int) -> None:
    wait_for(f"node {node_id} to catch up", lambda: quorum(via).get(node_id, {}).get("lag") == 0)


@pytest.mark.long(except_ids=["ours"])
@pytest.mark.parametrize("tool", [ours, kafkas])
def test_a_dead_voter_is_replaced_for_good(make_cluster, tool):
    cluster = make_cluster(vltava_metadata_snapshot_interval_entries="10", **REPLICATED)
    first, second, third = cluster.brokers
    third.kill()
    fourth = start_learner(cluster, 4)
    assert voters(first) == {1, 2, 3}

    directory = quorum(first)[3]["directory"]
    removed = remove(tool, fourth, 3, directory)
    assert (removed.returncode, removed.stdout) == (0, f"Removed  KRaft controller 3 with directory id {directory}\n")
    added = add(tool, second, fourth)
    assert added.returncode == 0 and added.stdout.startswith("Added controller 4 with directory id "), added
    assert added.stdout.endswith(f" and endpoints: {fourth.settings['listeners'].split(',')[1]}\n")
    assert voters(first) == {1, 2, 4}
    again = add(tool, first, fourth)
    assert again.returncode == 1 and "DuplicateVoterException" in again.stderr, again

    # The settings still name node 3. It returns with its old log, in which it votes, and then with an empty disk.
    restart(cluster, cluster.brokers)
    for is_wiped in (False, True):
        if is_wiped:
            third.kill()
            third.wipe()
            restart(cluster, [third])
        create_topic(cluster, f"wiped-{is_wiped}", replicas=4)
        wait_until_caught_up(first, 3)
        assert voters(third) == {1, 2, 4}

    # Nodes 2 and 4 are a majority only of the new voters.
    first.kill()
    third.kill()
    cluster.wait_ready()
    create_topic(cluster, "afterwards", replicas=2)


@pytest.mark.long
def test_a_controller_is_unregistered_once_it_neither_votes_nor_runs(cluster):
    def unregister(node_id):
        command = [binary(), "kafka-cluster", "unregister-controller", "-b", first.address, "-i", str(node_id)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=90)
        return done.stdout + done.stderr

    first = cluster.brokers[0]
    fourth = start_learner(cluster, 4, is_broker=False)
    wait_until_caught_up(first, 4)
    assert add(ours, first, fourth).returncode == 0
    assert "remove-controller first" in unregister(4)
    assert "while it is active" in unregister(cluster.controller())
    directory = quorum(first)[4]["directory"]
    fourth.kill()
    done = ours("--bootstrap-server", first.address, "remove-controller", "-i", "4", f"-d={directory}", "--unregister")
    assert done.stdout.endswith("Unregistered KRaft controller 4\n"), done
    assert set(quorum(first)) == {1, 2, 3}
    assert "ControllerIdNotRegisteredException" in unregister(4)


@pytest.mark.long
def test_a_running_controller_is_not_unregistered(cluster):
    start_learner(cluster, 4, is_broker=False)
    command = [binary(), "kafka-cluster", "unregister-controller", "-b", cluster.bootstrap, "-i", "4"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert done.returncode == 1 and "still running" in done.stderr, done


def test_a_change_that_would_lose_the_majority_is_refused(cluster):
    first, _, third = cluster.brokers
    third.kill()
    wait_for("node 3 to be silent", lambda: (row := quorum(first).get(3)) and (row["last_fetch_ms_ago"] or 2000) > 1500)
    refused = remove(ours, first, 2)
    assert refused.returncode == 1 and "would lose its majority" in refused.stderr, refused
    unknown = remove(ours, first, 3, quorum(first)[2]["directory"])
    assert unknown.returncode == 1 and "VoterNotFoundException" in unknown.stderr, unknown
    assert voters(first) == {1, 2, 3}


@pytest.mark.long
def test_the_leader_is_removed_until_one_voter_is_left(cluster):
    via = cluster.brokers[0]
    for left in (2, 1):
        leader = cluster.controller()
        removed = remove(ours, via, leader)
        assert removed.returncode == 0, removed
        assert len(voters(via)) == left and leader not in voters(via)
    [last] = voters(via)
    refused = remove(ours, via, last)
    assert refused.returncode == 1 and "the last voter" in refused.stderr, refused

    cluster.stop()
    for node in cluster.brokers:
        node.process = None
    restart(cluster, [cluster.broker(last)])
    create_topic(cluster, "alone", replicas=1)


def test_a_dedicated_controller_takes_over_from_the_only_configured_voter(make_cluster):
    cluster = make_cluster(1, separate_controller=True)
    [broker], [old] = cluster.brokers, cluster.controllers
    new = start_learner(cluster, 101, is_broker=False)
    added = add(ours, broker, new)
    assert added.returncode == 0, added
    removed = remove(ours, broker, old.node_id)
    assert removed.returncode == 0, removed
    old.kill()
    restart(cluster, [new, broker])
    create_topic(cluster, "afterwards", replicas=1)
    assert voters(broker) == {101}
