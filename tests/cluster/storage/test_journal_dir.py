"""`vltava.journal.dir` on real processes and mounts."""

import re
import resource
import shutil
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from harness import doctor, wire
from harness.commands import run_vltava
from harness.log_files import assert_replicas_identical
from harness.loop_disk import file_system, shut_down
from harness.processes import REPLICATED, wait_for
from harness.topics import consume, create_topic, produce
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


def excludes_older_releases(broker):
    return f"feature.{SETTING}=1" in (broker.data / "meta.properties").read_text()


def test_the_setting_comes_and_goes_across_power_cuts(new_cluster, tmp_path):
    cluster, written = new_cluster(1), []
    broker, journals = cluster.broker(1), tmp_path / "journals"
    create_topic(cluster.start(), TOPIC, replicas=1)
    for is_set in (True, True, False):
        write_until_journaled(cluster, written)
        assert (broker.data / "vltava-journal-0").is_symlink() == (SETTING in broker.settings)
        cut_power(cluster)
        assert excludes_older_releases(broker) == (SETTING in broker.settings)
        broker.settings.pop(SETTING, None)
        broker.settings |= {SETTING: str(journals)} if is_set else {}
        assert values(cluster.start()) == written
    assert DAMAGED not in broker.log_text()
    assert not list(journals.iterdir()) and not excludes_older_releases(broker)


def refusal(broker):
    broker.start()
    assert broker.process.wait(30) != 0
    return broker.log_text().splitlines()[-1]


@contextmanager
def mounted(source, target, how="--bind"):
    target.mkdir(exist_ok=True)
    subprocess.run(["mount", how, source, target], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", target], check=True)


def test_a_broker_waits_until_the_mounts_are_as_before(new_cluster, tmp_path):
    cluster, written = new_cluster(1), []
    broker, volume, journals = cluster.broker(1), tmp_path / "volume", tmp_path / "journals"
    volume.mkdir()
    broker.settings[SETTING] = str(journals)
    create_topic(cluster.start(), TOPIC, replicas=1)
    assert "not on a volume of its own" in broker.log_text()
    write_until_journaled(cluster, written)
    cut_power(cluster)
    with mounted(volume, journals):
        assert f"mounted over it, at {journals}" in refusal(broker)
    assert values(cluster.start()) == written
    cluster.stop()

    with mounted(volume, journals):
        write_until_journaled(cluster.start(), written)
        cut_power(cluster)
    assert "missing or outdated" in run_vltava("log", "verify", broker.data, code=1).stdout
    for setting in ("", str(journals)):
        broker.settings[SETTING] = setting
        assert f"is not mounted at {journals}" in refusal(broker)
    with mounted(volume, journals):
        assert values(cluster.start()) == written
        cluster.stop()
    assert not excludes_older_releases(broker)
    assert "or change the setting" in refusal(broker)


def test_a_missing_volume_below_another_mount_is_refused(new_cluster, tmp_path):
    cluster = new_cluster(1)
    broker, journals = cluster.broker(1), tmp_path / "var" / "journals"
    broker.settings[SETTING] = str(journals)
    with mounted(tmp_path / "var", tmp_path / "var"):
        with mounted(journals, journals):
            cluster.start().stop()
        assert f"is not mounted at {journals}" in refusal(broker)


@pytest.mark.parametrize("noticed_by", ["append", pytest.param("deletion", marks=pytest.mark.long), None])
def test_a_volume_fails(new_cluster, tmp_path, noticed_by):
    cluster, written, is_noticed = new_cluster(1), [], noticed_by is not None
    broker = cluster.broker(1)
    with file_system(tmp_path / "journals.img", 200, []) as journals:
        broker.settings[SETTING] = str(journals)
        create_topic(cluster.start(), TOPIC, replicas=1)
        create_topic(cluster, "other", replicas=1)
        write_until_journaled(cluster, written)
        produce(cluster, "other", [{"value": b"x"}] * 3, batch_num_messages=1, max_in_flight=1)
        if not is_noticed:
            broker.kill()
        shut_down(journals)
        if noticed_by == "append":
            with suppress(OSError), broker.connect() as connection:
                wire.produce(connection, TOPIC, 0, wire.record_batch([b"late"]))
        elif noticed_by == "deletion":
            run_vltava("topics", "delete", "other", "--bootstrap-server", cluster.bootstrap, "--timeout=2", code=None)
        if is_noticed:
            broker.process.wait(30)
            broker.kill()
        del broker.settings[SETTING]
        if not is_noticed:
            Path(re.search(r"remove (\S+) to start", refusal(broker))[1]).unlink()
        cluster.start()
    if is_noticed:
        assert values(cluster) in (written, [*written, b"late"])
    else:
        doctor.wait_named(cluster, "may have lost their last records")


@pytest.mark.long
def test_a_volume_is_accepted_after_a_kill_at_the_limit_of_open_files(new_cluster, tmp_path, clock):
    cluster, written = new_cluster(1), []
    broker = cluster.broker(1)
    broker.settings[SETTING] = str(tmp_path / "journals")
    create_topic(cluster.start(), TOPIC, replicas=1)
    write_until_journaled(cluster, written)
    resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (3, 3))
    clock.skip_jobs(70)
    # The checkpoint is tried again every second.
    time.sleep(4)
    broker.kill()
    assert values(cluster.start()) == written


def test_a_journal_in_memory_is_refused(new_cluster, tmp_path):
    broker = new_cluster(1).broker(1)
    broker.settings[SETTING] = str(tmp_path / "memory" / "journals")
    with mounted("tmpfs", tmp_path / "memory", "--types=tmpfs"):
        assert "is in memory" in refusal(broker)


@pytest.mark.long
@pytest.mark.parametrize("damage", ["snapshot", "empty", "foreign"])
def test_a_wrong_volume_is_refused_and_then_repaired_from_the_other_replicas(new_cluster, tmp_path, damage):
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
    cut_power(cluster)
    shutil.rmtree(victim.settings[SETTING])
    replacement.rename(victim.settings[SETTING])

    Path(re.search(r"remove (\S+) to start", refusal(victim))[1]).unlink()
    cluster.start().wait_in_sync(TOPIC)
    assert DAMAGED in victim.log_text()
    doctor.wait_named(cluster, "may have lost their last records")
    assert values(cluster) == written
    cluster.stop()
    assert assert_replicas_identical(cluster, TOPIC, 1) > 0


@pytest.mark.parametrize("brokers", [1, 3])
def test_volumes_that_lack_only_the_last_record_are_refused(new_cluster, tmp_path, brokers):
    journals, written = tmp_path / "journals", []
    cluster = new_cluster(brokers)
    for broker in cluster.brokers:
        broker.settings[SETTING] = str(journals / str(broker.node_id))
    create_topic(cluster.start(), TOPIC, replicas=brokers)
    write_until_journaled(cluster, written)
    shutil.copytree(journals, tmp_path / "snapshot")
    write_until_journaled(cluster, written)
    cut_power(cluster)
    journals.rename(tmp_path / "right")
    (tmp_path / "snapshot").rename(journals)
    for broker in cluster.brokers:
        assert "is missing, unreadable or outdated" in refusal(broker)

    shutil.rmtree(journals)
    (tmp_path / "right").rename(journals)
    assert values(cluster.start()) == written
