"""Lost disks, restored backups, new addresses and stale settings never mix the logs of two clusters."""

import re
import shutil

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from harness import wire
from harness.history import read_all
from harness.processes import REPLICATED, Cluster, free_ports, wait_for
from harness.startup import command, formation_id, refusal
from harness.topics import create_topic
from test_voters import add, ours, quorum, remove, voters

VOTERS, SERVERS = "controller.quorum.voters", "controller.quorum.bootstrap.servers"


@pytest.fixture
def nodes(tmp_path):
    """Three nodes with a fixed cluster id and no quorum settings, not started."""
    cluster = Cluster(tmp_path, 3, cluster_id="4L6g3nShT-eMCtK--X86sw", **REPLICATED)
    for node in cluster.nodes:
        del node.settings[VOTERS]
    yield cluster
    cluster.destroy()


def controller_address(node):
    return node.settings["listeners"].rpartition("://")[2]


def name_servers(nodes, servers):
    for node in nodes:
        node.settings.pop(VOTERS, None)
        node.settings[SERVERS] = ",".join(map(controller_address, servers))


def move(node):
    node.settings["listeners"] = f"PLAINTEXT://{node.address},CONTROLLER://127.0.0.1:{free_ports(1)[0]}"


def grow(cluster):
    """Adds nodes 2 and 3 as voters, and writes a record."""
    first, *others = cluster.start().brokers
    for node in others:
        wait_for("add-controller", lambda node=node: add(ours, first, node).returncode == 0)
    create_topic(cluster, "orders")
    with cluster.leader("orders").connect() as connection:
        wait_for("a write", lambda: wire.produce(connection, "orders", 0, wire.record_batch([b"kept"])) == ("NONE", 0))


def metadata_log(node):
    return b"".join(file.read_bytes() for file in sorted(node.data.glob("__cluster_metadata-0/*.log")))


def assert_recovers_after_emptying(cluster, first):
    """Follows the advice in the log."""
    first.kill()
    first.wipe()
    name_servers([first], cluster.brokers)
    cluster.start().wait_in_sync("orders")
    assert read_all(cluster.bootstrap, "orders", 1) == {(0, 0): b"kept"}
    wait_for("three voters", lambda: voters(first) == {1, 2, 3})
    assert len({formation_id(node) for node in cluster.brokers}) == 1


@pytest.mark.long(except_ids=["restored backup"])
@pytest.mark.parametrize("accident", ["lost disk", "restored backup"])
def test_a_survivor_refuses_the_founders_other_history(nodes, accident):
    first, _, third = nodes.brokers
    name_servers(nodes.brokers, [first])
    first.start()
    nodes.wait_ready()
    first.stop()
    backup = shutil.copytree(first.data, first.directory / "backup")
    grow(nodes)
    nodes.destroy()
    before = metadata_log(third)
    first.wipe()
    if accident == "restored backup":
        backup.rename(first.data)
    first.start()
    nodes.wait_ready()
    third.start()
    wait_for("the survivor's refusal", lambda: "stop that node, empty its directories" in third.log_text())
    assert (formation_id(first) == formation_id(third)) == (accident == "restored backup")
    assert set(quorum(first)) == {1}
    assert nodes.live_brokers(first) == [1]
    assert metadata_log(third) == before
    assert_recovers_after_emptying(nodes, first)


def test_a_broker_is_unready_under_a_sole_controller_that_was_restored(make_cluster):
    cluster = make_cluster(1, separate_controller=True)
    [broker], [controller] = cluster.brokers, cluster.controllers
    controller.stop()
    backup = shutil.copytree(controller.data, controller.directory / "backup")
    create_topic(cluster.start(), "orders", replicas=1)
    controller.kill()
    before = metadata_log(broker)
    controller.wipe()
    backup.rename(controller.data)
    controller.start()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})

    def is_unready():
        admin.create_topics([NewTopic("other", 1, 1)], request_timeout=1)["other"].exception()
        return "leader 100 contradicts this node's" in broker.get("/readyz")[1]

    wait_for("the broker to refuse the controller", is_unready, 60)
    wait_for("the advice", lambda: "run `vltava quorum recover` on one of them" in broker.log_text())
    assert metadata_log(broker) == before


def test_a_wiped_founder_stops_when_the_real_leader_reaches_it(nodes):
    first, second, _ = nodes.brokers
    name_servers(nodes.brokers, [first])
    grow(nodes)
    first.kill()
    first.wipe()
    wait_for("another leader", lambda: any(row["role"] == "leader" and id != 1 for id, row in quorum(second).items()))
    for _ in ("empty", "restarted by a supervisor"):
        assert "To rejoin that cluster, empty this node's directories" in refusal(first)
    assert_recovers_after_emptying(nodes, first)


@pytest.mark.long
def test_bootstrap_servers_that_name_all_controllers_form_and_keep_three_voters(nodes):
    first, second, third = nodes.brokers
    name_servers(nodes.brokers, nodes.brokers)
    first.start()
    second.start()
    wait_for("the founder to wait", lambda: "when every voter can be reached" in first.log_text())
    assert voters(nodes.start().broker(1)) == {1, 2, 3}
    create_topic(nodes, "orders")
    original = formation_id(first)
    first.kill()
    first.wipe()
    nodes.start().wait_in_sync("orders")
    wait_for("node 1 to vote again", lambda: voters(second) == {1, 2, 3})
    assert formation_id(first) == original
    third.kill()
    nodes.wait_ready()
    create_topic(nodes, "afterwards", replicas=2)


@pytest.mark.long
def test_static_voters_switch_to_bootstrap_servers_one_by_one(cluster):
    for node in cluster.brokers:
        node.stop()
        name_servers([node], cluster.brokers)
        assert voters(cluster.start().broker(node.node_id)) == {1, 2, 3}
    create_topic(cluster, "afterwards")


def test_a_node_that_ran_alone_takes_in_the_other_bootstrap_servers(nodes):
    first = nodes.broker(1)
    first.start()
    nodes.wait_ready()
    first.stop()
    name_servers(nodes.brokers, nodes.brokers)
    grow(nodes)
    assert voters(first) == {1, 2, 3}


@pytest.mark.long
def test_a_removed_voters_id_returns_at_a_new_address(cluster):
    first, second, third = cluster.brokers
    directory = re.search(r"directory.id=(\S+)", (third.data / "meta.properties").read_text())[1]
    third.kill()
    third.wipe()
    removed = remove(ours, first, 3, directory)
    assert removed.returncode == 0, removed
    move(third)
    name_servers([third], [first, second])
    cluster.start()
    wait_for("add-controller", lambda: add(ours, first, third).returncode == 0)

    # Node 2 restarts with the old address of node 3 in its settings, and needs that node for a majority.
    first.kill()
    second.kill()
    second.start()
    cluster.wait_ready()
    create_topic(cluster, "afterwards", replicas=2)


@pytest.mark.long
def test_all_voters_move_at_once(cluster):
    create_topic(cluster, "orders")
    cluster.stop()
    for node in cluster.brokers:
        move(node)
    name_servers(cluster.brokers, cluster.brokers)
    cluster.start().wait_in_sync("orders")
    command(cluster.broker(1), "topics", "create", "afterwards")
