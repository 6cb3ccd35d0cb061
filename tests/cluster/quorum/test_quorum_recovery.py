"""`vltava quorum recover`, after a majority of the voters has lost its disks."""

import re
import shutil
import struct
import tarfile
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer
from test_voters import add, ours, quorum, remove, start_learner, voters

from harness import log_files
from harness.history import EAGER, read_all
from harness.processes import REPLICATED, Cluster, wait_for
from harness.recovery import log_end, offline
from harness.startup import command, fingerprint, formation_id, refusal
from harness.topics import create_topic
from upgrade import fixture

TOPIC, METADATA, STAGING = "orders", "__cluster_metadata-0", "vltava-recovered-metadata"


def write(cluster, topic=TOPIC):
    """Writes ten records with a new producer id, and returns them by partition and offset."""
    servers, results = ",".join(broker.address for broker in cluster.running()), []
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, **EAGER})
    for index in range(10):
        producer.produce(topic, b"record %d" % index, partition=0, on_delivery=lambda _, it: results.append(it))
    assert producer.flush(60) == 0 and not any(record.error() for record in results)
    return {(0, record.offset()): record.value() for record in results}


def filled(cluster):
    create_topic(cluster, TOPIC, replicas=len(cluster.brokers))
    return write(cluster)


def assert_serves(cluster, written):
    """Starts all nodes. Every record must be there, and new ones must follow."""
    cluster.start().wait_in_sync(TOPIC)
    added = write(cluster)
    assert min(added) == (0, len(written))
    written |= added
    assert read_all(cluster.bootstrap, TOPIC, 1) == written


def wait_voters(via, expected):
    wait_for(f"the voters {expected}", lambda: voters(via) == expected, 60)


def test_three_nodes_with_two_disks_gone_which_return_later(cluster):
    written, (*lost, survivor) = filled(cluster), cluster.brokers
    assert "stop it first" in offline(survivor, "recover", code=1).stderr
    survivor.kill()
    assert "is running with this cluster's metadata log" in offline(survivor, "recover", code=1).stderr
    cluster.destroy()
    for node in lost:
        node.data.rename(node.directory / "old")
        node.start()
    before, old_end = fingerprint(survivor.data), log_end(survivor)
    assert fingerprint(survivor.data) == before, "a dry run changes nothing"

    assert "What may be missing" in offline(survivor, "recover").stderr
    (kept,) = survivor.data.glob(f"{METADATA}.*")
    assert log_end(survivor, "--from", str(kept)) == old_end
    assert_serves(cluster, written)
    wait_voters(survivor, {1, 2, 3})

    # A majority of the old quorum returns. The first node's new disk is put back afterwards.
    for node in lost:
        node.kill()
        node.data.rename(node.directory / "new")
        (node.directory / "old").rename(node.data)
        node.log_file.unlink()
    for node in lost:
        node.start()
    for node in lost:
        assert node.process.wait(60) == 1
        assert "`vltava quorum rejoin`" in node.log_text() and "ready for clients" not in node.log_text()
    assert "already recovered" in offline(lost[1], "recover", code=1).stderr
    offline(lost[1], "rejoin")
    lost[0].wipe()
    (lost[0].directory / "new").rename(lost[0].data)
    assert_serves(cluster, written)
    wait_voters(survivor, {1, 2, 3})
    survivor.kill()
    assert min(write(cluster)) == (0, len(written))


@pytest.mark.long
def test_stale_metadata_elects_the_longest_log_and_reuses_no_epoch_or_producer_id(cluster):
    written, stale = filled(cluster), cluster.leader(TOPIC)
    current, lost = cluster.others(stale)
    stale.kill()
    written |= write(cluster)
    command(current, "topics", "create", "later", "--replication-factor", "2")
    write(cluster, "later")
    cluster.destroy()
    lost.wipe()
    assert log_end(stale) < log_end(current)
    risks = offline(current, "recover", "--dry-run", "--from", str(stale.data)).stderr
    assert "not served: later-0" in risks
    assert "later epochs" not in offline(stale, "recover", "--dry-run").stderr

    offline(stale, "recover")
    stale.start()
    lost.start()
    cluster.wait_ready()
    assert cluster.topic(TOPIC)[0]["leader"] == -1
    offline(current, "rejoin")
    assert_serves(cluster, written)
    (kept,) = wait_for("the unknown topic's log", lambda: list(current.data.glob("later-0.*-stray")))
    assert b"record 9" in log_files.batches(kept)[-1][1]
    current.stop()
    batches = log_files.batches(log_files.partition_directory(current, TOPIC, 0))
    *old, (new_epoch, new_producer_id) = dict.fromkeys(struct.unpack_from(">12xi27xq", it) for _, it in batches)
    assert len(old) >= 2 and all(epoch < new_epoch and producer_id < new_producer_id for epoch, producer_id in old)


@pytest.mark.parametrize("is_copied", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_learners_log_replaces_that_of_a_dedicated_controller(make_cluster, is_copied):
    cluster = make_cluster(2, separate_controller=True, default_replication_factor="2")
    written, (controller,) = filled(cluster), cluster.controllers
    cluster.destroy()
    controller.wipe()
    other, best = sorted(cluster.brokers, key=log_end)
    if is_copied:
        offline(controller, "recover", "--from", str(best.data / METADATA))
        offline(best, "rejoin")
    else:
        assert f"Add {best.address} to" in offline(best, "recover").stderr
        best.start()
        cluster.wait_ready()
        controller.settings["controller.quorum.bootstrap.servers"] = best.address
    offline(other, "rejoin")
    assert_serves(cluster, written)
    wait_voters(best, {controller.node_id})


@pytest.mark.long
def test_recoveries_from_the_same_backup_keep_the_records_between_them(make_cluster, tmp_path):
    cluster = make_cluster(2, separate_controller=True, default_replication_factor="2")
    written, (controller,) = filled(cluster), cluster.controllers
    cluster.destroy()
    backup = shutil.copytree(controller.data / METADATA, tmp_path / METADATA)
    for _ in range(3):
        controller.wipe()
        offline(controller, "recover", "--from", str(backup))
        for broker in cluster.brokers:
            offline(broker, "rejoin")
        assert_serves(cluster, written)
        written |= write(cluster)
        cluster.destroy()


def test_interrupted_and_repeated_recoveries_of_a_damaged_log(make_cluster):
    cluster = make_cluster(1)
    written, (node,) = filled(cluster), cluster.brokers
    node.stop()
    log, staging, intact_end = node.data / METADATA, node.data / STAGING, log_end(node)
    (segment,) = log.glob("*.log")
    segment.write_bytes(b"".join(batch for _, batch in log_files.batches(log))[:-1] + b"\xff")
    (log / "quorum-state").unlink()
    assert log_end(node) < intact_end
    for words, message in [
        (["recover", "--lost-brokers", "7"], "not a broker"),
        (["recover", "--lost-brokers", "1"], "names this node"),
        (["recover", "--from", str(node.directory)], "cannot read a metadata log"),
        (["recover", "--override", "cluster.id=MkU3OEVBNTcwNTJENDM2Qg"], "belongs to cluster"),
        (["rejoin"], "no other node"),
    ]:
        assert message in offline(node, *words, code=1).stderr
    assert "which are damaged" in offline(node, "recover").stderr
    for interrupt in (staging.mkdir, lambda: shutil.copytree(log, staging), lambda: log.rename(staging)):
        before = log_end(node)
        interrupt()
        assert "run the same command again" in refusal(node)
        offline(node, "recover")
        assert log_end(node) > before
    assert_serves(cluster, written)


@pytest.mark.long
def test_a_learner_restores_three_empty_voters(cluster):
    learner = start_learner(cluster, 4)
    written = filled(cluster)
    cluster.destroy()
    offline(learner, "recover")
    learner.start()
    cluster.wait_ready()
    for node in cluster.others(learner):
        node.wipe()
        node.settings["controller.quorum.bootstrap.servers"] = learner.settings["listeners"].rpartition("//")[2]
    assert_serves(cluster, written)
    wait_voters(learner, {1, 2, 3})


@pytest.mark.long
def test_a_dedicated_controller_is_recovered_in_place(make_cluster):
    cluster = make_cluster(1, separate_controller=True)
    written, (controller, broker) = filled(cluster), cluster.nodes
    cluster.destroy()
    offline(controller, "recover")
    offline(broker, "rejoin")
    assert_serves(cluster, written)
    (directory_id,) = re.findall(r"directory.id=(\S+)", (controller.data / "meta.properties").read_text())
    assert directory_id in command(broker, "quorum")


@pytest.mark.long
def test_an_old_quorum_that_runs_stops_when_the_recovered_node_starts(cluster):
    written, (survivor, *old) = filled(cluster), cluster.brokers
    survivor.kill()
    written |= write(cluster)
    cluster.destroy()
    offline(survivor, "recover")
    for node in old:
        node.start()
    cluster.wait_ready()
    written |= write(cluster)
    survivor.start()
    for node in old:
        assert node.process.wait(90) == 1
        offline(node, "rejoin")
    assert_serves(cluster, written)


@pytest.mark.long
def test_lost_brokers_are_not_awaited(make_cluster):
    cluster = make_cluster(min_insync_replicas="1", default_replication_factor="3")
    written, survivor = filled(cluster), cluster.broker(1)
    cluster.destroy()
    offline(survivor, "recover", "--lost-brokers", "2,3")
    survivor.start()
    wait_for("a leader", lambda: cluster.topic(TOPIC)[0]["leader"] == 1, 120)
    assert read_all(survivor.address, TOPIC, 1) == written


@pytest.mark.long
def test_an_open_transaction_is_aborted_and_a_committed_one_stays(make_cluster):
    cluster = make_cluster(transaction_state_log_num_partitions="1", **REPLICATED)
    create_topic(cluster, TOPIC)

    def begin(value):
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "billing", **EAGER})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce(TOPIC, value)
        assert producer.flush(60) == 0
        return producer

    begin(b"before").commit_transaction(60)
    begin(b"open")
    cluster.destroy()
    for node in cluster.brokers[1:]:
        node.wipe()
    offline(cluster.broker(1), "recover")
    cluster.start().wait_in_sync(TOPIC)
    begin(b"after").commit_transaction(60)
    wait_for("the markers", lambda: "CompleteCommit" in command(cluster.broker(1), "transactions", "list"))
    last = write(cluster).values()
    assert list(read_all(cluster.bootstrap, TOPIC, 1).values()) == [b"before", b"after", *last]


@pytest.mark.long
def test_a_cluster_at_the_first_releases_feature_levels(tmp_path, request):
    with tarfile.open(Path(fixture.__file__).with_name("d515edb.tar.gz")) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    cluster = Cluster(tmp_path / "stopped", 3, **REPLICATED)
    request.addfinalizer(cluster.destroy)
    written, (old, lost, survivor) = filled(cluster.start()), cluster.brokers
    wait_voters(survivor, {1, 2, 3})
    cluster.destroy()
    assert formation_id(old) is None
    lost.wipe()
    offline(survivor, "recover")
    survivor.start()
    lost.start()
    cluster.wait_ready()
    assert "`vltava quorum rejoin`" in refusal(old)
    offline(old, "rejoin")
    assert_serves(cluster, written)
    wait_voters(survivor, {1, 2, 3})
    assert (survivor.data / "meta.properties").read_text().startswith("version=1")


@pytest.mark.long
@pytest.mark.parametrize(("is_named", "is_broker"), [(True, True), (False, False)])
def test_new_nodes_replace_voters_that_never_return(cluster, is_named, is_broker):
    survivor = cluster.broker(1)
    members = quorum(survivor)
    cluster.destroy()
    offline(survivor, "recover", *["--lost-brokers", "2,3"] * is_named)
    survivor.start()
    cluster.wait_ready()
    assert "lose its majority" in remove(ours, survivor, 1).stderr or is_named
    for lost, new in ((2, 4), (3, 5)):
        added = add(ours, survivor, start_learner(cluster, new, is_broker))
        assert added.returncode == 0, added.stderr
        assert ("is not a voter" in remove(ours, survivor, lost, members[lost]["directory"]).stderr) == is_named
    wait_voters(survivor, {1, 4, 5})


@pytest.mark.long
def test_a_dedicated_controller_that_never_returns_is_replaced(make_cluster):
    cluster = make_cluster(1, separate_controller=True)
    written, (controller, broker) = filled(cluster), cluster.nodes
    cluster.destroy()
    cluster.controllers.clear()
    offline(broker, "recover", "--lost-brokers", str(controller.node_id))
    assert_serves(cluster, written)
    broker.settings["controller.quorum.voters"] = f"1@{broker.address}"
    assert add(ours, broker, start_learner(cluster, 4, is_broker=False)).returncode == 0
    wait_voters(broker, {1, 4})


@pytest.mark.long
@pytest.mark.parametrize("meet_late", [False, True])
def test_one_of_two_recovered_nodes_exits(cluster, meet_late):
    written, (first, second, lost) = filled(cluster), cluster.brokers
    cluster.destroy()
    lost.wipe()
    offline(first, "recover")
    offline(second, "recover")
    first.start()
    cluster.wait_ready()
    if meet_late:
        first.pause()
        second.start()
        wait_for("the second cluster", lambda: voters(second) == {2} and cluster.live_brokers(second) == [2])
        first.resume()
        wait_for("an exit", lambda: len(cluster.running()) < 2, 60)
        logged = first.log_text() + second.log_text()
        cluster.destroy()
    else:
        logged = refusal(second)
    assert re.search("recovered twice.*`vltava quorum rejoin`", logged)
    offline(second, "rejoin")
    assert_serves(cluster, written)


@pytest.mark.long
def test_a_recovery_pauses_retention_and_compaction(make_cluster):
    cluster = make_cluster(1, log_retention_check_interval_ms="100", log_cleaner_backoff_ms="100")
    (node,) = cluster.brokers
    create_topic(cluster, TOPIC, replicas=1, retention_ms="1")
    create_topic(cluster, "table", replicas=1, cleanup_policy="compact", segment_ms="1")
    node.stop()
    (release,) = re.findall("`vltava (configs unset .*)`", offline(node, "recover").stderr)
    cluster.start().wait_in_sync(TOPIC)
    written = write(cluster)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **EAGER})
    for _ in range(10):
        producer.produce("table", b"value", b"key")
        assert producer.flush(60) == 0
        time.sleep(0.2)  # Gives retention and the cleaner a turn.
    assert read_all(cluster.bootstrap, TOPIC, 1) == written
    assert len(read_all(cluster.bootstrap, "table", 1)) == 10
    command(node, *release.split())
    wait_for("retention", lambda: "deleted old segments" in node.log_text())
    wait_for("compaction", lambda: len(read_all(cluster.bootstrap, "table", 1)) < 10)


@pytest.mark.long
def test_a_controller_whose_log_was_replaced_can_be_added(cluster):
    learner, via = start_learner(cluster, 4, is_broker=False), cluster.broker(1)
    learner.kill()
    (learner.data / METADATA / "quorum-state").unlink()
    learner.start()
    wait_for("add-controller", lambda: add(ours, via, learner).returncode == 0, 60)
    wait_voters(via, {1, 2, 3, 4})
    assert "feature." in (learner.data / "meta.properties").read_text()


@pytest.mark.long
def test_a_rejoin_on_the_only_survivor_can_be_undone(cluster):
    written, (survivor, *lost) = filled(cluster), cluster.brokers
    cluster.destroy()
    for node in lost:
        node.wipe()
    offline(survivor, "rejoin")
    (copy,) = re.findall(r"--from (\S+)", offline(survivor, "recover", code=1).stderr)
    offline(survivor, "recover", "--from", copy)
    assert_serves(cluster, written)
    assert "ignoring a directory" not in survivor.log_text()
