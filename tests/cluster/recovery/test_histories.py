"""Logs of one partition that look alike but have different histories."""

import shutil

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from test_set_aside import FREQUENT_SWEEPS, append, export, items, last_copies

from harness import damage, wire
from harness.history import EAGER, read_all
from harness.processes import wait_for
from harness.topics import create_topic

FIRST_SEGMENT = f"t-0/{0:020}.log"


def start(make_cluster, brokers=2, **settings):
    cluster = make_cluster(brokers, separate_controller=True, min_insync_replicas="1", offsets_topic_num_partitions="1",
                           vltava_controlled_shutdown_timeout_ms="500", **settings,
                           default_replication_factor=str(min(brokers, 3)))
    create_topic(cluster, "t", replicas=brokers)
    append(cluster.broker(1), "t", [b"shared"])
    return cluster, *cluster.brokers


def empty(broker, below=-1):
    admin = AdminClient({"bootstrap.servers": broker.address, **EAGER})

    def is_deleted():
        (future,) = admin.delete_records([TopicPartition("t", 0, below)]).values()
        return future.exception(60) is None

    wait_for("the deletion", is_deleted, 60)


def start_as_leader(cluster, broker):
    broker.start()
    wait_for("the election", lambda: cluster.topic("t").get(0, {}).get("leader") == broker.node_id, 90)


def served(cluster):
    # A broker whose controlled shutdown has timed out is still named as the leader.
    cluster.leader("t")
    return {offset: value for (_, offset), value in read_all(cluster.bootstrap, "t", 1, timeout=60).items()}


def kept(broker):
    return {record["value"] for item in items(broker) for record in export(item["path"])}


@pytest.mark.long
@pytest.mark.parametrize("is_reset", [True, False])
def test_a_snapshot_and_a_lagging_follower_do_not_outvote_an_emptied_log(make_cluster, tmp_path, is_reset):
    cluster, restored, current, lagging = start(make_cluster, 3)
    for broker in cluster.brokers:
        broker.kill()
    cluster.start().wait_in_sync("t")
    lagging.stop()
    damage.snapshot(restored, tmp_path / "snapshot")
    if is_reset:
        current.stop()
    append(restored, "t", [b"deleted"] * 2)
    empty(restored)
    if is_reset:
        current.start()
        wait_for("the follower", lambda: len(cluster.topic("t").get(0, {}).get("isr", [])) == 2)
    current.stop()
    restored.kill()
    damage.roll_back(restored.data, tmp_path / "snapshot")
    cluster.start().wait_in_sync("t")
    append(current, "t", [b"new"])
    assert served(cluster) == {3: b"new"}


@pytest.mark.parametrize("leads", [False, pytest.param(True, marks=pytest.mark.long)])
def test_an_emptied_log_deletes_no_record_of_another_history(make_cluster, leads):
    cluster, emptied, other = start(make_cluster, unclean_leader_election_enable="true")
    other.stop()
    append(emptied, "t", [b"deleted"] * 2)
    empty(emptied)
    emptied.stop()
    start_as_leader(cluster, other)
    append(other, "t", [b"a", b"b", b"c"])
    if leads:
        other.stop()
        start_as_leader(cluster, emptied)
    cluster.start().wait_in_sync("t")
    other.stop()
    if leads:
        assert kept(other) >= {"a", "b", "c"}
    else:
        assert served(cluster).items() >= {1: b"a", 2: b"b", 3: b"c"}.items()


def reassign(cluster, *brokers):
    replicas = [broker.node_id for broker in brokers]
    assert cluster.ask(lambda connection: wire.reassign(connection, "t", 0, replicas)) == "NONE"


def abandon_a_tail(make_cluster, is_reassigning=False):
    """Offsets 1 to 3 are only on the loser of an unclean election. The winner's log then ends at offset 7."""
    cluster, loser, winner, lagging = start(make_cluster, 3, unclean_leader_election_enable="true")
    lagging.stop()
    winner.stop()
    append(loser, "t", [b"a", b"b", b"c"])
    if is_reassigning:
        reassign(cluster, winner)
    loser.stop()
    start_as_leader(cluster, winner)
    append(winner, "t", [b"later"] * 6)
    return cluster, loser, winner, lagging


@pytest.mark.long(except_ids=["3"])
@pytest.mark.parametrize("below", [3, 4, 6])
def test_an_abandoned_tail_is_set_aside_although_the_winner_has_deleted_its_offsets(make_cluster, below):
    cluster, loser, winner, lagging = abandon_a_tail(make_cluster)
    empty(winner, below)
    cluster.start().wait_in_sync("t")
    winner.stop()
    assert served(cluster) == dict.fromkeys(range(below, 7), b"later")
    assert sorted(record["value"] for item in items(loser) for record in export(item["path"])) == ["a", "b", "c"]
    assert not items(lagging)


@pytest.mark.long
@pytest.mark.parametrize("is_reassigning", [True, False])
def test_an_abandoned_tail_is_set_aside_although_its_replica_was_removed(make_cluster, is_reassigning):
    cluster, loser, winner, lagging = abandon_a_tail(make_cluster, is_reassigning)
    reassign(cluster, winner)
    wait_for("the reassignment", lambda: cluster.topic("t")[0]["replicas"] == [winner.node_id])
    cluster.start()
    wait_for("the removal", lambda: not any((broker.data / "t-0").exists() for broker in (loser, lagging)))
    assert kept(loser) >= {"a", "b", "c"}
    assert not items(lagging)


@pytest.mark.long
def test_an_abandoned_tail_is_set_aside_although_its_replica_has_led_again(make_cluster):
    cluster, loser, winner, _ = abandon_a_tail(make_cluster)
    for leader, successor in [(winner, loser), (loser, winner)]:
        leader.stop()
        start_as_leader(cluster, successor)
    append(winner, "t", [b"later"])
    empty(winner)
    cluster.start().wait_in_sync("t")
    assert kept(loser) >= {"a", "b", "c"}


@pytest.mark.long
def test_a_lagging_replica_waits_for_the_fork_point(make_cluster):
    cluster, lost, winner, lagging = start(make_cluster, 3, unclean_leader_election_enable="true")
    lagging.stop()
    append(lost, "t", [b"deleted"] * 2)
    empty(lost)
    winner.stop()
    lost.stop()
    winner.start()
    lagging.start()
    wait_for("both replicas", lambda: len(cluster.topic("t").get(0, {}).get("isr", [])) == 2, 90)
    assert not items(lagging)


@pytest.mark.long
@pytest.mark.parametrize("count", [1, 2])
def test_records_of_an_epoch_that_was_never_assigned_do_not_pass_as_the_leaders(make_cluster, count):
    cluster, *_ = start(make_cluster)
    leader = cluster.leader("t")
    (follower,) = cluster.others(leader)
    create_topic(cluster, "donor", replicas=2)
    append(leader, "donor", [b"shared", *[b"fake"] * count])
    append(leader, "t", [b"real"] * count)
    follower.stop()
    segment, position = bytearray((follower.data / f"donor-0/{0:020}.log").read_bytes()), 0
    for _ in range(count):
        position += 12 + int.from_bytes(segment[position + 8:position + 12], "big")
        segment[position + 12:position + 16] = (1000).to_bytes(4, "big")
    (follower.data / FIRST_SEGMENT).write_bytes(segment)
    (follower.data / "t-0/leader-epoch-checkpoint").unlink()
    cluster.start().wait_in_sync("t")
    leader.stop()
    assert list(served(cluster).values()) == [b"shared", *[b"real"] * count]
    assert "fake" in kept(follower)


@pytest.mark.long
def test_an_item_whose_first_records_the_partition_has_lost_stays_a_last_copy(make_cluster):
    cluster, victim, other = start(make_cluster, log_segment_bytes="1048576", **FREQUENT_SWEEPS)
    append(victim, "t", [bytes(600_000)] * 2)
    other.stop()
    victim.kill()
    item = shutil.copytree(victim.data / "t-0", victim.data / f"t-0.{0:032}-stray")
    (item / "vltava-set-aside-reason").write_text("unreadable\n")
    for broker in cluster.brokers:
        (broker.data / FIRST_SEGMENT).unlink()
    for _ in range(2):
        cluster.start().wait_in_sync("t")
        wait_for("the marker", (item / "vltava-has-lost-records").exists)
        victim.stop()
    # Replaced items would now be deleted at once.
    victim.settings["vltava.set.aside.retention.ms"] = "0"
    cluster.start().wait_in_sync("t")
    control = shutil.copytree(item, victim.directory / "control", ignore=shutil.ignore_patterns(f"{0:020}.*", "*lost*"))
    control = control.rename(victim.data / f"t-0.{1:032}-stray")
    wait_for("the deletion of an item without those records", lambda: not control.exists())
    wait_for("the alert", lambda: last_copies(victim) == {"unreadable": 1})
    assert "shared" in kept(victim)
