"""`vltava.journal.dir` on real processes and mounts."""

import shutil
import subprocess
import time

import pytest

from harness import wire
from harness.log_files import assert_replicas_identical
from harness.processes import REPLICATED, Cluster, wait_for
from harness.small_disk import SmallDisk
from harness.topics import consume, create_topic
from upgrade.power_loss import drop_unsynced_tails

TOPIC, SETTING = "orders", "vltava.journal.dir"
DAMAGED = "part of the journal is torn, corrupt or missing"


def write_until_journaled(cluster, written):
    def is_journaled():
        value = f"record {len(written)}.".encode()
        with cluster.leader(TOPIC).connect() as connection:
            if wire.produce(connection, TOPIC, 0, wire.record_batch([value]))[0] != "NONE":
                return False
        written.append(value)
        return all(any(value in file.read_bytes() for file in broker.data.glob("vltava-journal-?"))
                   for broker in cluster.brokers)

    wait_for("a record in every journal", is_journaled)


def cut_power(cluster):
    for broker in cluster.brokers:
        broker.pause()
    for broker in cluster.brokers:
        broker.kill()
        drop_unsynced_tails(broker.data)


def values(cluster):
    return [record.value() for record in consume(cluster, TOPIC)]


def test_the_setting_comes_and_goes_across_power_cuts(new_cluster, tmp_path):
    cluster, written = new_cluster(1), []
    broker, journals = cluster.broker(1), tmp_path / "journals"
    create_topic(cluster.start(), TOPIC, replicas=1)
    for is_set in (True, True, False):
        write_until_journaled(cluster, written)
        assert (broker.data / "vltava-journal-0").is_symlink() == (SETTING in broker.settings)
        cut_power(cluster)
        broker.settings.pop(SETTING, None)
        broker.settings |= {SETTING: str(journals)} if is_set else {}
        assert values(cluster.start()) == written
    assert DAMAGED not in broker.log_text()
    assert not list(journals.iterdir())


def test_a_broker_waits_for_a_volume_that_is_not_mounted(tmp_path):
    cluster, written = Cluster(tmp_path / "cluster", 1), []
    broker, volume, away = cluster.broker(1), SmallDisk(tmp_path / "volume", 128), tmp_path / "away"
    broker.settings[SETTING] = str(volume.path)
    away.mkdir()
    try:
        create_topic(cluster.start(), TOPIC, replicas=1)
        write_until_journaled(cluster, written)
        cut_power(cluster)
        subprocess.run(["mount", "--bind", volume.path, away], check=True)
        volume.unmount()
        broker.start()
        assert broker.process.wait(30) != 0
        assert f"is not mounted at {volume.path}" in broker.log_text()
        subprocess.run(["mount", "--bind", away, volume.path], check=True)
        assert values(cluster.start()) == written
    finally:
        cluster.destroy()
        subprocess.run(["umount", "--lazy", "--quiet", away, volume.path], check=False)


@pytest.mark.parametrize("damage", ["snapshot", pytest.param("empty", marks=pytest.mark.long),
                                    pytest.param("foreign", marks=pytest.mark.long)])
def test_a_wrong_volume_is_noticed_and_the_other_replicas_repair_the_log(new_cluster, tmp_path, damage):
    cluster, written = new_cluster(**REPLICATED), []
    for broker in cluster.brokers:
        broker.settings[SETTING] = str(tmp_path / f"journals-{broker.node_id}")
    create_topic(cluster.start(), TOPIC)
    write_until_journaled(cluster, written)
    victim, replacement = cluster.leader(TOPIC), tmp_path / "replacement"
    source = cluster.others(victim)[0] if damage == "foreign" else victim
    replacement.mkdir()
    if damage != "empty":
        shutil.copytree(source.settings[SETTING], replacement, dirs_exist_ok=True)
    write_until_journaled(cluster, written)
    # The journal's end is recorded within a second of a commit.
    ends = victim.data / "vltava-live-journals"
    wait_for("the recorded end", lambda: ends.stat().st_size > 16)
    time.sleep(1.5)
    cut_power(cluster)
    shutil.rmtree(victim.settings[SETTING])
    replacement.rename(victim.settings[SETTING])

    cluster.start().wait_in_sync(TOPIC)
    assert DAMAGED in victim.log_text()
    assert values(cluster) == written
    cluster.stop()
    assert assert_replicas_identical(cluster, TOPIC, 1) > 0
