"""The balancer heals a cluster and fills new brokers without a command, and leaves alone what it should."""

import json
import subprocess
import time
from collections import Counter

import pytest
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

from harness import wire
from harness.balancing import (
    alter_broker_config,
    ask,
    assignment,
    by_broker,
    configure,
    fill,
    preview,
    status,
    wait_settled,
)
from harness.commands import run_vltava
from harness.history import EAGER, RunningProducer, check, read_all
from harness.kafka import java_command
from harness.log_files import assert_replicas_identical, partition_directory
from harness.processes import LOOPBACK, REPLICATED, Broker, Cluster, binary, free_ports, kill_together, wait_for
from harness.topics import create_topic

TOPIC = "balanced"
INTERVAL_MS = 500
REASSIGN_PARTITIONS = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"

#: Small partitions count, and the free space of this machine does not. No broker counts as dead until a test says so.
PROMPT = {
    "vltava_balancer_interval_ms": str(INTERVAL_MS),
    "vltava_balancer_min_imbalance_bytes": str(256 << 10),
    "vltava_balancer_max_disk_percent": "100",
    "offsets_topic_num_partitions": "1",
}


def add_node(cluster: Cluster, node_id: int, roles: str = "broker", rack: str | None = None) -> Broker:
    """Starts a node that does not vote."""
    client_port, peer_port = free_ports(2)
    home = cluster.directory / f"node-{node_id}"
    listeners = {"broker": f"PLAINTEXT://127.0.0.1:{client_port}", "controller": f"CONTROLLER://127.0.0.1:{peer_port}"}
    settings = cluster.brokers[0].settings | {
        "node.id": str(node_id),
        "process.roles": roles,
        "listeners": ",".join(listeners[role] for role in roles.split(",")),
        "log.dirs": str(home / "data"),
        "vltava.http.listener": "",
        **({"broker.rack": rack} if rack else {}),
    }
    if "controller" in roles:
        voters = settings.pop("controller.quorum.voters").split(",")
        settings["controller.quorum.bootstrap.servers"] = ",".join(voter.partition("@")[2] for voter in voters)
    node = Broker(node_id, home, settings, client_port)
    (cluster.brokers if "broker" in roles else cluster.controllers).append(node)
    node.start()
    cluster.wait_ready()
    return node


def replica_counts(cluster: Cluster, topic: str = TOPIC) -> Counter:
    return Counter(broker for replicas in assignment(cluster, topic).values() for broker in replicas)


def let_it_plan() -> None:
    """Gives a wrong move the time to start. A slow machine can only hide one."""
    time.sleep(3 * INTERVAL_MS / 1000)


def wait_until_dead(cluster: Cluster, *node_ids: int) -> None:
    configure(cluster, dead_broker_timeout_ms=1000)
    wait_for("the timeout", lambda: all(by_broker(cluster, "condition")[node_id] == "dead" for node_id in node_ids))


def wait_for_obstacle(cluster: Cluster, text: str) -> dict:
    def found():
        return next((obstacle for obstacle in status(cluster)["obstacles"] if text in obstacle["text"]), None)

    return wait_for(f"the obstacle '{text}'", found)


def wait_for_replicas(cluster: Cluster, counts: dict[int, int], topic: str = TOPIC) -> None:
    wait_for(f"replica counts of {counts}", lambda: replica_counts(cluster, topic) == counts, 90)
    cluster.wait_in_sync(topic)


def kill(cluster: Cluster, *nodes: Broker) -> None:
    kill_together(list(nodes))
    cluster.wait_ready()


def voters(cluster: Cluster) -> set[int]:
    command = [binary(), "quorum", "--bootstrap-server", cluster.running()[0].address, "--output", "json"]
    rows = json.loads(subprocess.run(command, capture_output=True, timeout=60).stdout or "[]")
    return {row["node"] for row in rows if row["role"] != "learner"}


def admin_of(cluster: Cluster) -> AdminClient:
    return AdminClient({"bootstrap.servers": ",".join(broker.address for broker in cluster.running()), **EAGER})


def test_a_destroyed_broker_is_rebuilt_and_a_new_one_is_filled(make_cluster, report):
    partitions = 8
    # All brokers stop together at the end, and would wait for each other.
    cluster = make_cluster(4, controlled_shutdown_enable="false", **PROMPT, **REPLICATED)
    assert status(cluster)["mode"] == "continuous"
    create_topic(cluster, TOPIC, partitions)
    producer = RunningProducer(cluster.bootstrap, TOPIC, keys=64, per_second=200).start()

    def wait_for_writes():
        now = time.monotonic()
        wait_for("records", lambda: all(producer.produced_after(now, index) for index in range(partitions)), 60)

    wait_for_writes()
    wait_settled(cluster)
    before, victim = assignment(cluster, TOPIC), cluster.broker(cluster.controller())
    kill(cluster, victim)
    victim.wipe()
    wait_for_obstacle(cluster, f"broker {victim.node_id} is down")
    assert by_broker(cluster, "dead_in_ms")[victim.node_id] > 600_000
    assert assignment(cluster, TOPIC) == before, "the broker may still return"

    wait_until_dead(cluster, victim.node_id)
    wait_for_replicas(cluster, {broker.node_id: partitions for broker in cluster.running()})
    wait_for_writes()

    add_node(cluster, 5)
    wait_for_replicas(cluster, {broker.node_id: 6 for broker in cluster.running()})
    wait_settled(cluster)
    wait_for("the new broker to lead", lambda: any(it["leader"] == 5 for it in cluster.topic(TOPIC).values()))
    wait_for_writes()
    producer.stop()
    report(check(producer, read_all(cluster.bootstrap, TOPIC, partitions), []))

    def stored(index):
        return {it.node_id for it in cluster.brokers if partition_directory(it, TOPIC, index).exists()}

    wait_for("the old copies to go", lambda: all(stored(i) == set(it) for i, it in assignment(cluster, TOPIC).items()))
    cluster.stop()
    assert assert_replicas_identical(cluster, TOPIC, partitions) > 0


@pytest.mark.long
def test_off_and_advise_move_nothing_until_the_mode_changes(make_cluster):
    cluster = make_cluster(2, vltava_balancer_mode="off", **PROMPT, default_replication_factor="2")
    create_topic(cluster, TOPIC, 6, replicas=2)
    before = assignment(cluster, TOPIC)
    add_node(cluster, 3)
    wait_for("a plan", lambda: preview(cluster))
    let_it_plan()
    assert (status(cluster)["mode"], status(cluster)["advised_moves"]) == ("off", 0)

    configure(cluster, mode="advise")
    wait_for("advice", lambda: status(cluster)["advised_moves"] >= 4)
    let_it_plan()
    assert assignment(cluster, TOPIC) == before and status(cluster)["completed_moves"] == 0

    assert alter_broker_config(cluster, None, "vltava.balancer.mode", "sometimes")[0] != "NONE"
    assert "applies to all brokers" in alter_broker_config(cluster, 1, "vltava.balancer.mode", "off")[1]
    configure(cluster, mode="continuous")
    wait_for_replicas(cluster, {1: 4, 2: 4, 3: 4})


@pytest.mark.long
def test_advise_only_advises_a_repair(make_cluster):
    cluster = make_cluster(3, vltava_balancer_mode="advise", **PROMPT, **REPLICATED)
    create_topic(cluster, TOPIC, 3, replicas=2)
    before = assignment(cluster, TOPIC)
    kill(cluster, cluster.broker(3))
    wait_until_dead(cluster, 3)
    wait_for("advice", lambda: status(cluster)["advised_moves"] >= 2)
    assert "repair" in {move["reason"] for move in preview(cluster)}
    let_it_plan()
    assert assignment(cluster, TOPIC) == before


@pytest.mark.long
def test_explicit_assignments_stay_except_for_repairs(make_cluster):
    cluster = make_cluster(4, **PROMPT, **REPLICATED)
    admin = admin_of(cluster)
    admin.create_topics([NewTopic(TOPIC, 3, replica_assignment=[[1, 2]] * 3)])[TOPIC].result(30)
    # Without it, the reassignment would empty these brokers, and they would take no repairs.
    admin.create_topics([NewTopic("other", 1, replica_assignment=[[3, 4]])])["other"].result(30)
    create_topic(cluster, "reassigned", 1, replicas=2)
    assert cluster.ask(lambda connection: wire.reassign(connection, "reassigned", 0, [1, 2])) == "NONE"
    wait_for_replicas(cluster, {1: 1, 2: 1}, "reassigned")
    written = fill(cluster, TOPIC, [16] * 3)
    wait_settled(cluster)
    assert list(assignment(cluster, TOPIC).values()) == [[1, 2]] * 3
    assert assignment(cluster, "reassigned") == {0: [1, 2]}

    kill(cluster, cluster.broker(2))
    wait_until_dead(cluster, 2)
    wait_for("the repairs", lambda: by_broker(cluster, "replicas")[2] == 0, 60)
    wait_settled(cluster)
    cluster.wait_in_sync(TOPIC)
    assert [replicas[0] for replicas in assignment(cluster, TOPIC).values()] == [1] * 3, "only lost replicas move"

    cluster.start()
    wait_for("the return", lambda: list(assignment(cluster, TOPIC).values()) == [[1, 2]] * 3, 60)
    ask(cluster, {"Unpin": {"topics": [TOPIC]}})
    add_node(cluster, 5)
    wait_for("the new broker's share", lambda: replica_counts(cluster)[5], 60)
    wait_settled(cluster)
    assert read_all(cluster.bootstrap, TOPIC, 3) == written


@pytest.mark.long
@pytest.mark.parametrize("roles", ["broker,controller", pytest.param("controller", marks=pytest.mark.long)])
def test_a_dead_voter_is_replaced_only_by_a_spare_controller(make_cluster, roles):
    cluster = make_cluster(3, **PROMPT, **REPLICATED)
    add_node(cluster, 4)
    kill(cluster, cluster.broker(3))
    wait_until_dead(cluster, 3)
    let_it_plan()
    assert wait_for("the voters", lambda: voters(cluster)) == {1, 2, 3}

    add_node(cluster, 5, roles)
    wait_for("the spare to vote", lambda: voters(cluster) == {1, 2, 5}, 60)
    # Nodes 2 and 5 are a majority only of the new voters.
    configure(cluster, mode="off")
    kill(cluster, cluster.broker(1))
    create_topic(cluster, TOPIC, replicas=2)


@pytest.mark.long
def test_a_vote_returns_to_its_rack_after_an_outage(make_cluster):
    cluster = make_cluster(3, racks=["a", "b", "c"], **PROMPT, **REPLICATED)

    def shell(*words):
        return run_vltava(*words, "--bootstrap-server", cluster.bootstrap, code=None)

    add_node(cluster, 4, "broker,controller", rack="a")
    kill(cluster, cluster.broker(3))
    wait_until_dead(cluster, 3)
    wait_for("the spare to vote", lambda: voters(cluster) == {1, 2, 4}, 60)

    # The next controller knows only from the metadata that the vote was moved.
    configure(cluster, mode="advise", dead_broker_timeout_ms=900_000)
    cluster.broker(3).start()
    cluster.wait_ready()
    controller = cluster.broker(cluster.controller())
    controller.stop()
    controller.start()
    cluster.wait_ready()
    warning = "the loss of rack a would stop the metadata quorum: it has 2 of 3 voters (1, 4)"
    wait_for("the warning", lambda: warning in shell("doctor").stdout)
    assert shell("brokers", "can-stop", "--rack", "a").returncode == 3

    configure(cluster, mode="continuous")
    wait_for("the vote to return", lambda: voters(cluster) == {1, 2, 3}, 60)
    wait_for("the event", lambda: "moves the vote of node 4" in shell("events").stdout)
    wait_for("a yes", lambda: shell("brokers", "can-stop", "--rack", "a").returncode == 0)
    assert "the loss of rack" not in shell("doctor").stdout
    kill(cluster, cluster.broker(1), cluster.broker(4))
    create_topic(cluster, TOPIC, replicas=2)


@pytest.mark.long
def test_the_timeout_of_a_dedicated_controller_starts_when_it_stops(make_cluster):
    timeout = 15
    cluster = make_cluster(1, separate_controller=True, homes=[LOOPBACK] * 4, **PROMPT,
                           vltava_balancer_dead_broker_timeout_ms=str(timeout * 1000))
    add_node(cluster, 5, "controller")
    time.sleep(timeout)
    victim = next(node for node in cluster.controllers if node.node_id != cluster.controller())
    stopped = time.monotonic()
    victim.kill()
    wait_for("the spare to vote", lambda: voters(cluster) == {5, 100, 101, 102} - {victim.node_id}, 60, interval=0.5)
    # The victim's last answer may be older than its end.
    assert time.monotonic() - stopped > timeout / 2


@pytest.mark.long
def test_nothing_moves_while_much_of_the_cluster_is_down(make_cluster):
    cluster = make_cluster(4, separate_controller=True, vltava_balancer_mode="off", **PROMPT, **REPLICATED)
    admin = admin_of(cluster)
    admin.create_topics([NewTopic(TOPIC, 3, replica_assignment=[[1, 3], [2, 4], [3, 4]])])[TOPIC].result(30)
    cluster.wait_in_sync(TOPIC)
    written, before = fill(cluster, TOPIC, [2] * 3), assignment(cluster, TOPIC)
    kill(cluster, cluster.broker(3), cluster.broker(4))
    wait_until_dead(cluster, 3, 4)
    configure(cluster, mode="continuous")
    wait_for_obstacle(cluster, "2 of 4 brokers are down")
    let_it_plan()
    assert assignment(cluster, TOPIC) == before

    cluster.broker(3).start()
    # Broker 4 may have the only complete copy of the last partition.
    wait_for("the repair", lambda: 4 not in assignment(cluster, TOPIC)[1], 60)
    configure(cluster, mode="off")
    cluster.start().wait_in_sync(TOPIC)
    assert read_all(cluster.bootstrap, TOPIC, 3) == written


@pytest.mark.long
def test_an_only_copy_waits_for_its_broker(make_cluster):
    cluster = make_cluster(3, **PROMPT, **REPLICATED)
    create_topic(cluster, TOPIC, 3, replicas=1, min_insync_replicas="1")
    written, before = fill(cluster, TOPIC, [2] * 3), assignment(cluster, TOPIC)
    kill(cluster, cluster.broker(3))
    wait_until_dead(cluster, 3)
    assert wait_for_obstacle(cluster, "no leader to copy from")["partition_count"] == 1
    let_it_plan()
    assert assignment(cluster, TOPIC) == before
    cluster.start().wait_in_sync(TOPIC)
    assert read_all(cluster.bootstrap, TOPIC, 3) == written


@pytest.mark.long
def test_the_throttle_holds_moves_back_and_leaves_the_users_throttles(make_cluster):
    cluster = make_cluster(2, vltava_balancer_throttle_bytes_per_second="1000", **PROMPT,
                           default_replication_factor="2")
    create_topic(cluster, TOPIC, 3, replicas=2)
    written = fill(cluster, TOPIC, [64] * 3)
    admin = admin_of(cluster)
    throttles = {
        ConfigResource("broker", "1"): ("leader.replication.throttled.rate", "987654321"),
        ConfigResource("topic", TOPIC): ("leader.replication.throttled.replicas", "0:1"),
    }
    for resource, (name, value) in throttles.items():
        resource.add_incremental_config(ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET))
        admin.incremental_alter_configs([resource])[resource].result(30)
    wait_for("the sizes", lambda: all((size or 0) > 12 << 20 for size in by_broker(cluster, "bytes").values()))

    add_node(cluster, 3)
    wait_for("moves", lambda: any(move["bytes"] for move in status(cluster)["running"]))
    let_it_plan()
    copies = [move for move in status(cluster)["running"] if move["bytes"]]
    assert len(copies) == 2 and all(move["copied_bytes"] < move["bytes"] for move in copies), copies
    # In-sync replicas are not throttled: at 1,000 bytes a second, each of these writes would time out.
    written |= {(index, 64 + offset): value for (index, offset), value in fill(cluster, TOPIC, [4] * 3).items()}

    configure(cluster, throttle_bytes_per_second=100 << 20)
    wait_for_replicas(cluster, {1: 2, 2: 2, 3: 2})
    wait_settled(cluster)
    assert read_all(cluster.bootstrap, TOPIC, 3) == written
    for resource, (name, value) in throttles.items():
        assert admin.describe_configs([resource])[resource].result(30)[name].value == value


@pytest.mark.long
@pytest.mark.parametrize("tool", ["vltava", "kafka"])
def test_kafkas_runbook_empties_a_broker_while_the_balancer_fills_it(make_cluster, tmp_path, tool):
    cluster = make_cluster(2, vltava_balancer_throttle_bytes_per_second="1000", **PROMPT,
                           default_replication_factor="2")
    create_topic(cluster, TOPIC, 6, replicas=2)
    create_topic(cluster, "empty", 3, replicas=2)
    written = fill(cluster, TOPIC, [16] * 6)
    wait_for("the sizes", lambda: all((size or 0) > 6 << 20 for size in by_broker(cluster, "bytes").values()))
    add_node(cluster, 3)
    wait_for_replicas(cluster, {1: 2, 2: 2, 3: 2}, "empty")
    wait_for("moves", lambda: sum(len(replicas) == 3 for replicas in assignment(cluster, TOPIC).values()) == 4)
    program = [binary(), "kafka-reassign-partitions"] if tool == "vltava" else java_command(REASSIGN_PARTITIONS)

    def run(*arguments):
        done = subprocess.run([*program, "--bootstrap-server", cluster.bootstrap, *arguments], capture_output=True,
                              text=True, timeout=90)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    topics, plan = tmp_path / "topics.json", tmp_path / "plan.json"
    topics.write_text(json.dumps({"version": 1, "topics": [{"topic": TOPIC}, {"topic": "empty"}]}))
    proposal = run("--generate", "--topics-to-move-json-file", topics, "--broker-list", "1,2")
    plan.write_text(proposal.strip().splitlines()[-1])
    run("--execute", "--reassignment-json-file", plan)
    configure(cluster, throttle_bytes_per_second=100 << 20)
    wait_for_replicas(cluster, {1: 6, 2: 6})
    wait_for_replicas(cluster, {1: 3, 2: 3}, "empty")
    assert "still in progress" not in run("--verify", "--reassignment-json-file", plan)
    create_topic(cluster, "later", 3, replicas=2)
    let_it_plan()
    assert (by_broker(cluster, "condition")[3], by_broker(cluster, "replicas")[3]) == ("emptied", 0)
    assert read_all(cluster.bootstrap, TOPIC, 6) == written


def test_new_partitions_avoid_a_drained_broker(make_cluster):
    cluster = make_cluster(3, vltava_balancer_mode="off", **PROMPT, **REPLICATED)
    ask(cluster, {"Drain": {"brokers": [3], "max_moves": 20}})
    create_topic(cluster, TOPIC, 3, replicas=2)
    admin = admin_of(cluster)
    admin.create_partitions([NewPartitions(TOPIC, 6)])[TOPIC].result(30)
    wait_for_replicas(cluster, {1: 6, 2: 6})
    assert status(cluster)["completed_moves"] == 0

    ask(cluster, {"Activate": {"brokers": [3]}})
    create_topic(cluster, "later", 3, replicas=2)
    assert replica_counts(cluster, "later") == {1: 2, 2: 2, 3: 2}
