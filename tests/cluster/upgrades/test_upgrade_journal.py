"""The journal that an earlier release left at a power loss is replayed, in the log directory and on its own volume."""

import shutil
from itertools import product

import pytest

from harness.processes import running
from harness.startup import refusal
from harness.topics import consume
from upgrade import archives, fixture, journal, large_journal
from upgrade.journal import EVENTS, IN_LOG_DIR, ON_VOLUME, SETTING, SNAPSHOT, VOLUME
from upgrade.levels import finalize_and_restart

DAMAGED = "part of the journal is torn, corrupt or missing"


@pytest.fixture(params=["8ce3c53", pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def cluster(request, placement, tmp_path):
    """It has not started."""
    archives.unpack(f"{request.param}-journal", tmp_path)
    cluster = journal.cluster_of(tmp_path, placement)
    yield cluster
    cluster.destroy()


def values(cluster):
    cluster.wait_in_sync("events")
    return [record.value() for record in consume(cluster, "events")]


@pytest.mark.parametrize("placement, change", [
    (IN_LOG_DIR, "none"), (ON_VOLUME, "none"), (ON_VOLUME, "setting-removed"), (ON_VOLUME, "volume-moved"),
])
def test_records_that_only_the_journal_holds_are_served(cluster, change):
    broker, last = cluster.broker(1), len(EVENTS) - 1
    [segment] = broker.data.glob("events-0/*.log")
    assert not any(event in segment.read_bytes() for event in EVENTS[-5:])
    if change == "setting-removed":
        del broker.settings[SETTING]
    elif change == "volume-moved":
        broker.settings[SETTING] = str((broker.directory / VOLUME).rename(broker.directory / "moved"))

    assert values(cluster.start()) == EVENTS
    assert fixture.send_event(broker, last) == ("NONE", last), "a retry must be recognized"
    finalize_and_restart(cluster)
    assert values(cluster) == EVENTS
    assert DAMAGED not in broker.log_text()


@pytest.mark.parametrize("release", [pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def test_records_beyond_the_first_64_mib_of_a_journal_file_are_served(release, tmp_path):
    archives.unpack(f"{release}-large-journal", tmp_path)
    cluster = fixture.single_broker(tmp_path)
    broker, partitions, offsets = cluster.broker(1), range(large_journal.PARTITIONS), range(large_journal.OFFSETS)
    last = large_journal.value(0, offsets[-1])
    [file] = [file for file in broker.data.rglob("*") if file.is_file() and last in file.read_bytes()]
    assert file.match("vltava-journal-?") and file.read_bytes().index(last) > 64 << 20

    with running(cluster):
        cluster.wait_in_sync("events")
        records = consume(cluster, "events", partitions=partitions)
    assert [(it.partition(), it.offset()) for it in records] == list(product(partitions, offsets))
    assert all(it.value() == large_journal.value(it.partition(), it.offset()) for it in records)
    assert DAMAGED not in broker.log_text()


@pytest.mark.parametrize("placement", [IN_LOG_DIR])
def test_a_lost_journal_is_reported(cluster):
    broker = cluster.broker(1)
    for file in broker.data.glob("vltava-journal-?"):
        file.unlink()
    cluster.start()
    assert DAMAGED in broker.log_text()


@pytest.mark.parametrize("placement", [ON_VOLUME])
def test_a_volume_that_is_missing_or_lacks_the_last_record_is_refused(cluster):
    broker = cluster.broker(1)
    shutil.rmtree(broker.directory / VOLUME)
    assert "is missing, unreadable or outdated" in refusal(broker)
    (broker.directory / SNAPSHOT).rename(broker.directory / VOLUME)
    assert "is missing, unreadable or outdated" in refusal(broker)
