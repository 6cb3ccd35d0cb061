"""The metadata quorum behind slow or broken links."""

import re
import time
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from harness import certificates, secure, wire
from harness.links import linked_cluster
from harness.processes import REPLICATED, Broker, Cluster, wait_for
from harness.topics import create_topic

#: Long enough that a busy machine expires no session.
SESSION_SECONDS = 5
SESSION = {"broker_session_timeout_ms": str(1000 * SESSION_SECONDS)}


def gauge(node: Broker, name: str) -> float:
    return float(wait_for(name, lambda: re.search(rf"^vltava_{name} (\S+)", node.get("/metrics")[1], re.M))[1])


def leaders(cluster: Cluster) -> dict[int, int]:
    """A broker that is fenced even briefly loses its partition."""
    return {index: partition["leader"] for index, partition in cluster.topic("orders").items()}


def wait_for_successor(cluster: Cluster, old: int) -> None:
    others = [node for node in cluster.nodes if node.node_id != old]
    wait_for("another controller", lambda: any(gauge(node, "active_controller") for node in others), 60)


def commit_a_change(cluster: Cluster) -> None:
    """Creates a topic automatically, which an election in between does not turn into an error."""
    def is_created(connection: wire.Connection) -> bool:
        return bool(wire.metadata(connection, ["later"], create=True)["topics"].get("later"))

    wait_for("a new topic", lambda: cluster.ask(is_created), 60)
    cluster.wait_in_sync("later")


def secure_controller_listeners(cluster: Cluster, directory: Path) -> None:
    authority = certificates.Authority(directory)
    identity = authority.issue("node", hosts=[node.home.host for node in cluster.nodes])
    for node in cluster.nodes:
        node.settings |= authority.settings() | identity.settings() | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": secure.jaas("PLAIN", "node", ("node",)),
        }


@pytest.mark.long
@pytest.mark.parametrize("is_secure", [False, pytest.param(True, marks=pytest.mark.long)])
def test_voters_300_ms_apart_form_a_cluster_and_replace_their_leader(tmp_path: Path, is_secure: bool) -> None:
    with linked_cluster(tmp_path, **REPLICATED) as (cluster, links):
        if is_secure:
            secure_controller_listeners(cluster, tmp_path / "certificates")
        links.delay(links.nodes, round_trip_ms=300)
        create_topic(cluster.start(), "orders", partitions=3)
        old = cluster.controller()
        cluster.node(old).kill()
        cluster.wait_ready()
        wait_for("new partition leaders", lambda: not {old, -1} & set(leaders(cluster).values()))


@pytest.mark.long
def test_a_controller_that_is_cut_from_a_broker_hands_over_instead_of_fencing_it(tmp_path: Path) -> None:
    with linked_cluster(tmp_path, brokers=2, controllers=3, **SESSION,
                        default_replication_factor="2") as (cluster, links):
        create_topic(cluster.start(), "orders", partitions=2, replicas=2)
        before, old = leaders(cluster), cluster.controller()
        links.cut(old, 2)
        wait_for_successor(cluster, old)
        commit_a_change(cluster)
        assert leaders(cluster) == before


@pytest.mark.long
def test_a_controller_that_is_too_far_away_to_commit_is_replaced(tmp_path: Path) -> None:
    with linked_cluster(tmp_path, brokers=1, controllers=3) as (cluster, links):
        old = cluster.start().controller()
        links.delay(old, round_trip_ms=600)
        wait_for_successor(cluster, old)
        commit_a_change(cluster)


@pytest.mark.long
def test_a_returning_quorum_fences_no_broker(tmp_path: Path) -> None:
    with linked_cluster(tmp_path, brokers=2, controllers=3, **SESSION,
                        default_replication_factor="2") as (cluster, links):
        create_topic(cluster.start(), "orders", partitions=2, replicas=2)
        before = leaders(cluster)
        links.cut([node.node_id for node in cluster.controllers], links.nodes)
        time.sleep(2 * SESSION_SECONDS)
        links.heal()
        commit_a_change(cluster)
        assert leaders(cluster) == before


@pytest.mark.long
@pytest.mark.parametrize("snapshot_entries", ["2", "10000"], ids=["snapshot", "entries"])
def test_a_voter_catches_up_over_one_megabit(tmp_path: Path, snapshot_entries: str) -> None:
    settings = {"vltava_metadata_snapshot_interval_entries": snapshot_entries, **SESSION}
    with linked_cluster(tmp_path, brokers=1, controllers=3, **settings) as (cluster, links):
        leader = cluster.node(cluster.start().controller())
        follower = next(node for node in cluster.controllers if node is not leader)
        follower.kill()
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        # 1.4 MB of metadata in all.
        config = {"leader.replication.throttled.replicas": ",".join(f"{index}:1" for index in range(1000, 5000))}
        for number in range(50):
            admin.create_topics([NewTopic(f"t{number}", 1, 1, config=config)])[f"t{number}"].result(60)
        end = gauge(leader, "metadata_applied_offset")
        links.limit(follower.node_id, mbit_per_second=1)
        follower.start()
        wait_for("the voter to catch up", lambda: gauge(follower, "metadata_applied_offset") >= end, 90, 0.5)
        assert gauge(leader, "raft_transfer_failures_total") == 0
