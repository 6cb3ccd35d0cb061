"""The controller keeps working at its limits, and while one member of the quorum is dead, slow or hung."""

import resource
import time
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.metadata_log import first_retained_index, write_entries
from harness.processes import REPLICATED, Cluster, wait_for
from harness.slow_disk import SlowDisks
from harness.topics import create_topic

INTERVAL = 10
SNAPSHOTS = {"vltava_metadata_snapshot_interval_entries": str(INTERVAL), **REPLICATED}
THROTTLED = "leader.replication.throttled.replicas"
#: Just within the limit on a string.
LONG_LIST = ",".join(f"{1_000_000_000 + index}:1000000000" for index in range(1450))


@pytest.fixture
def slow_cluster(tmp_path: Path):
    cluster = Cluster(tmp_path, **SNAPSHOTS)
    disks = SlowDisks(tmp_path, cluster.nodes)
    try:
        create_topic(cluster.start(), "orders")
        yield cluster, disks
    finally:
        cluster.destroy()


def bytes_read(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


@pytest.mark.long
def test_a_dead_node_that_needs_a_snapshot_costs_the_controller_no_file(make_cluster):
    cluster = make_cluster(**SNAPSHOTS)
    create_topic(cluster, "orders", **{THROTTLED: LONG_LIST})
    controller = cluster.broker(cluster.controller())
    dead = cluster.others(controller)[0]
    dead.kill()
    write_entries(controller, "orders", 3 * INTERVAL)
    wait_for("a purge", lambda: first_retained_index(controller) > 2 * INTERVAL)

    before, limits = bytes_read(controller.pid), resource.prlimit(controller.pid, resource.RLIMIT_NOFILE)
    time.sleep(1)
    assert bytes_read(controller.pid) - before < len(LONG_LIST)
    resource.prlimit(controller.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    time.sleep(1)
    assert controller.runs()
    resource.prlimit(controller.pid, resource.RLIMIT_NOFILE, limits)
    cluster.start().wait_in_sync("orders")


@pytest.mark.long
def test_purges_on_a_slow_disk_cause_no_election(slow_cluster):
    cluster, disks = slow_cluster
    controller = cluster.broker(cluster.controller())
    term, first = controller.metric("vltava_raft_term"), first_retained_index(controller)
    disks.delay(controller.node_id, 500)
    write_entries(controller, "orders", 4 * INTERVAL)
    wait_for("a purge", lambda: first_retained_index(controller) > first + 2 * INTERVAL, 60)
    assert [node.metric("vltava_raft_term") for node in cluster.nodes] == [term] * 3


@pytest.mark.long
def test_a_follower_with_a_hung_disk_does_not_keep_the_log_from_being_purged(slow_cluster):
    cluster, disks = slow_cluster
    controller = cluster.broker(cluster.controller())
    hung = cluster.others(controller)[0]
    disks.delay(hung.node_id, 600_000)
    # One entry above 64 KiB, whose transfer has no deadline to speak of.
    admin = AdminClient({"bootstrap.servers": controller.address})
    topics = [NewTopic(f"t{number}", 1, replica_assignment=[[controller.node_id]], config={THROTTLED: LONG_LIST})
              for number in range(4)]
    for created in admin.create_topics(topics).values():
        created.result(60)
    write_entries(controller, "orders", 8 * INTERVAL)
    end = controller.metric("vltava_raft_committed_offset")
    wait_for("a purge", lambda: first_retained_index(controller) >= end - 3 * INTERVAL, 20)
    disks.delay(hung.node_id, 0)
    hung.kill()
    cluster.start().wait_in_sync("orders")


@pytest.mark.long
def test_a_request_whose_records_could_not_be_replicated_is_refused(cluster):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    names = [f"t{number}" for number in range(2100)]
    for first in range(0, len(names), 25):
        topics = [NewTopic(name, 1, 1, config={THROTTLED: LONG_LIST}) for name in names[first:first + 25]]
        for created in admin.create_topics(topics, operation_timeout=60, request_timeout=90).values():
            created.result(100)

    def append(topics):
        entry = ConfigEntry(THROTTLED, "0:1", incremental_operation=AlterConfigOpType.APPEND)
        changes = [ConfigResource("topic", name, incremental_configs=[entry]) for name in topics]
        return list(admin.incremental_alter_configs(changes, request_timeout=120).values())

    for result in append(names):
        with pytest.raises(KafkaException, match="Split it into smaller requests") as refused:
            result.result(130)
        assert refused.value.args[0].code() == KafkaError.POLICY_VIOLATION
    [described] = admin.describe_configs([ConfigResource("topic", names[0])]).values()
    assert described.result(60)[THROTTLED].value == LONG_LIST
    for result in append(names[:100]):
        result.result(130)


@pytest.mark.long
def test_a_stopping_controller_does_not_defeat_a_slow_successor(slow_cluster):
    cluster, disks = slow_cluster
    controller = cluster.broker(cluster.controller())
    before = len(controller.log_text())
    for follower in cluster.others(controller):
        disks.delay(follower.node_id, 300)
    controller.stop()
    assert "this node is the active controller" not in controller.log_text()[before:]
