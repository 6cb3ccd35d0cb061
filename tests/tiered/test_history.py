"""One topic's history in S3, through every kind of failure."""

from contextlib import contextmanager

import pytest
from tiering import EARLIEST_LOCAL, LATEST, LATEST_TIERED, MIB, Topic, assert_same, metric

from harness.commands import vltava
from harness.object_store import S3Server
from harness.processes import REPLICATED, wait_for


def kill_leader(topic):
    leader = topic.cluster.leader(topic.name)
    topic.write(300, meanwhile=leader.kill)
    topic.assert_readable()
    topic.cluster.start().wait_in_sync(topic.name)


def elect_uncleanly(topic):
    """Elects a replica that lacks uploaded records."""
    cluster = topic.cluster
    stale = cluster.others(cluster.leader(topic.name))[0]
    stale.kill()
    topic.write(300)
    topic.wait_uploaded()
    for broker in cluster.others(stale):
        broker.kill()
    stale.start()
    wait_for("an unclean election", lambda: cluster.topic(topic.name).get(0, {}).get("leader") == stale.node_id, 90)
    assert topic.offset(LATEST) == len(topic.written)
    wait_for("the log line", lambda: "lacks uploaded records" in stale.log_text())
    topic.write(100)
    cluster.start().wait_in_sync(topic.name)


def write_during_outage(topic):
    tiered, leader = topic.offset(LATEST_TIERED), topic.cluster.leader(topic.name)
    topic.write(400)
    wait_for("the metric", lambda: metric(leader, "vltava_remote_upload_lag_bytes") > 2 * MIB)
    topic.assert_readable(tiered + 1)
    assert topic.offset(EARLIEST_LOCAL) <= topic.offset(LATEST_TIERED) + 1 == tiered + 1


@contextmanager
def killed(server):
    server.kill()
    try:
        yield
    finally:
        server.start()


@pytest.mark.long
@pytest.mark.parametrize(("kills", "outage"), [(2, S3Server.hung), (12, killed)])
def test_history_survives_failures_and_the_loss_of_all_disks(start, s3, kills, outage):
    cluster = start(s3, 3, separate_controller=True, **REPLICATED)
    topic = Topic(cluster, unclean_leader_election_enable="true", min_insync_replicas=1)
    topic.written = topic.java("1100")
    assert len(topic.written) == 1100
    for _ in range(kills):
        kill_leader(topic)
    elect_uncleanly(topic)
    topic.wait_uploaded()
    with outage(s3.server):
        write_during_outage(topic)
    topic.wait_offloaded()
    topic.wait_no_orphans(s3)
    topic.assert_readable()
    assert_same(topic.java(), topic.written)

    cluster.destroy()
    for node in cluster.nodes:
        node.wipe()
    cluster.start()
    vltava(cluster, "restore", "--topics", topic.name, "--timeout", "120")
    topic.write(10)
    topic.assert_readable()
    assert_same(topic.java(), topic.written)
