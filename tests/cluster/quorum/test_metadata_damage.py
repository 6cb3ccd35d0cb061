"""Damaged metadata is replaced by the quorum's, unless it may be the only copy."""

import shutil

import pytest

from harness import doctor
from harness.processes import REPLICATED, wait_for
from harness.startup import command, fingerprint, refusal
from harness.topics import create_topic

METADATA = "__cluster_metadata-0"


def corrupt_log(broker):
    segment = broker.data / METADATA / f"{0:020}.log"
    content = bytearray(segment.read_bytes())
    content[100] ^= 1
    segment.write_bytes(content)
    return fingerprint(broker.data / METADATA)


def test_a_sole_voter_stops_and_leaves_its_damaged_log_unchanged(make_cluster):
    cluster = make_cluster(1)
    (broker,) = cluster.brokers
    cluster.stop()
    damaged = corrupt_log(broker)
    assert "it may be the only copy" in refusal(broker)
    assert fingerprint(broker.data / METADATA) == damaged


def test_a_damaged_voter_waits_for_a_leader_and_then_rejoins(make_cluster):
    cluster = make_cluster(3, **REPLICATED)
    victim, *others = cluster.brokers
    create_topic(cluster, "orders", replicas=3)
    victim.stop()
    cluster.destroy()
    damaged = corrupt_log(victim)
    identity = victim.data / "meta.properties"
    identity.write_bytes(identity.read_bytes() + b"\xff")
    victim.start()
    wait_for("the voter to wait", lambda: "waits to copy the metadata" in victim.log_text())
    assert fingerprint(victim.data / METADATA) == damaged

    for broker in others:
        broker.start()
    wait_for("the voter to serve", lambda: victim.get("/readyz")[0] == 200, 60)
    (kept,) = victim.data.glob(f"{METADATA}.*-stray")
    assert damaged[victim.data / METADATA / f"{0:020}.log"] in fingerprint(kept).values()
    assert "orders" in command(victim, "topics", "list")
    doctor.wait_cleared(cluster, "quorum:|nodes:")


@pytest.mark.long
def test_voters_from_backups_of_different_ages_elect_the_newest(make_cluster):
    cluster = make_cluster(3, **REPLICATED)
    for broker in cluster.brokers:
        create_topic(cluster, f"before-{broker.node_id}", replicas=3)
        broker.stop()
        shutil.copytree(broker.data, broker.directory / "backup")
        cluster.start()
    cluster.destroy()
    for broker in cluster.brokers:
        broker.wipe()
        (broker.directory / "backup").rename(broker.data)
    assert "before-3" in command(cluster.start().broker(1), "topics", "list")


def test_a_damaged_directory_of_another_cluster_is_refused(make_cluster):
    victim = make_cluster(3, **REPLICATED).broker(1)
    victim.stop()
    (victim.data / METADATA / "quorum-state").write_text("")
    identity = victim.data / "meta.properties"
    identity.write_text(identity.read_text().replace("cluster.id=", "cluster.id=other"))
    damaged = fingerprint(victim.data / METADATA)
    assert "names another cluster" in refusal(victim)
    assert fingerprint(victim.data / METADATA) == damaged
