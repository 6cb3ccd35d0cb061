"""A tail that the next leader lacks raises the last-copy alarm only if it was acknowledged."""

import pytest
from test_set_aside import FREQUENT_SWEEPS, append, export, items, last_copies

from harness import wire
from harness.commands import run_vltava
from harness.processes import kill_together, wait_for
from harness.topics import create_topic


@pytest.mark.long(except_ids=["-1-kill-uncommitted-0"])
@pytest.mark.parametrize(("acks", "ending", "reason", "alarms"), [
    (-1, "stop", "uncommitted", 0),
    (-1, "kill", "uncommitted", 0),
    (1, "stop", "diverged", 1),
])
def test_the_last_leader_returns_late_from_an_outage(make_cluster, acks, ending, reason, alarms):
    cluster = make_cluster(separate_controller=True, broker_session_timeout_ms="6000",
                           replica_high_watermark_checkpoint_interval_ms="3600000", **FREQUENT_SWEEPS)
    create_topic(cluster, "t", replicas=3, min_insync_replicas=2)
    leader = cluster.leader("t")
    followers = cluster.others(leader)
    append(leader, "t", [b"committed"])

    for follower in followers:
        follower.pause()
    with leader.connect() as connection:
        error, _ = wire.produce(connection, "t", 0, wire.record_batch([b"tail"]), acks=acks, timeout_ms=500)
    assert error == ("NONE" if acks == 1 else "REQUEST_TIMED_OUT")
    kill_together([*cluster.controllers, *followers])
    getattr(leader, ending)()

    for node in [*cluster.controllers, *followers]:
        node.start()
    wait_for("a successor", lambda: cluster.topic("t").get(0, {}).get("leader") in [it.node_id for it in followers], 60)
    append(cluster.leader("t"), "t", [b"in its place"])
    cluster.start().wait_in_sync("t")

    assert wait_for("the sweep", lambda: last_copies(leader)) == {reason: alarms}
    assert [record["value"] for item in items(leader) for record in export(item["path"])] == ["tail"]
    assert ("may have been acknowledged" in leader.log_text()) == bool(alarms)


@pytest.mark.long
def test_the_marker_of_unreplicated_tails_ends_with_them(make_cluster):
    cluster = make_cluster(replica_high_watermark_checkpoint_interval_ms="100")
    create_topic(cluster, "t", replicas=3)
    broker = cluster.leader("t")
    append(broker, "t", [b"committed"])
    broker.stop()
    marker = broker.data / "vltava-unreplicated-tails"
    marker.touch()
    broker.start()
    wait_for("the marker's removal", lambda: not marker.exists())


@pytest.mark.long
def test_the_doctor_says_that_a_starting_node_may_lack_its_quorum(make_cluster):
    cluster = make_cluster()
    kill_together(cluster.nodes)
    broker = cluster.broker(1)
    broker.start()
    doctor = ("doctor", "-b", broker.address)
    wait_for("the advice", lambda: "majority of the metadata quorum" in run_vltava(*doctor, code=None).stdout)
