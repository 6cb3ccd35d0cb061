"""The lineage of an earlier release still tells current metadata from restored metadata."""

import pytest

from harness.damage import roll_back
from harness.processes import wait_for
from harness.topics import consume
from upgrade import archives, fixture
from upgrade.lineage import BACKUP

STALE = "the metadata is older than this directory"


@pytest.fixture(params=["8ce3c53", pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def cluster(request, tmp_path):
    """It has not started."""
    archives.unpack(f"{request.param}-lineage", tmp_path)
    cluster = fixture.single_broker(tmp_path)
    yield cluster
    cluster.destroy()


def restore(cluster, name):
    roll_back(cluster.broker(1).data / name, cluster.directory / BACKUP / name)


@pytest.mark.parametrize("place", ["log", "snapshot"])
def test_the_metadata_has_the_last_change_that_the_log_directory_recorded(cluster, place):
    if place == "snapshot":
        restore(cluster, "vltava-hosted-topics")
    cluster.start().wait_in_sync("events")
    assert [record.value() for record in consume(cluster, "events")] == [b"event 0", b"event 1"]
    assert STALE not in cluster.broker(1).log_text()


def test_restored_metadata_is_detected(cluster):
    restore(cluster, "__cluster_metadata-0")
    broker = cluster.start().broker(1)
    wait_for("the warning", lambda: STALE in broker.log_text())
