"""A start never removes or hides data, and never forms a second cluster in silence."""

import re
import shutil

import pytest
from harness import wire
from harness.history import read_all
from harness.processes import Cluster, free_ports, replicated_on, wait_for
from harness.startup import command, fingerprint, refusal
from harness.topics import create_topic

METADATA = "__cluster_metadata-0"
VOTERS = "controller.quorum.voters"


@pytest.fixture
def unstarted(tmp_path):
    """Makes clusters with a fixed id, which the test starts itself."""
    clusters = []

    def make(brokers):
        clusters.append(Cluster(tmp_path / str(len(clusters)), brokers, cluster_id="4L6g3nShT-eMCtK--X86sw",
                                **replicated_on(brokers)))
        return clusters[-1]

    yield make
    for cluster in clusters:
        cluster.destroy()


@pytest.fixture
def stopped(unstarted):
    """A stopped cluster of one broker that holds one record."""
    cluster = unstarted(1).start()
    write_record(cluster)
    cluster.stop()
    return cluster


def write_record(cluster, topic="orders", replicas=1):
    create_topic(cluster, topic, replicas=replicas)
    with cluster.leader(topic).connect() as connection:
        wait_for("a write", lambda: wire.produce(connection, topic, 0, wire.record_batch([b"kept"])) == ("NONE", 0))


def assert_record_is_served(cluster, topic="orders"):
    cluster.start().leader(topic)
    assert read_all(cluster.bootstrap, topic, 1) == {(0, 0): b"kept"}


def assert_refused_untouched(broker, message):
    before = fingerprint(broker.data)
    assert message in refusal(broker)
    assert fingerprint(broker.data) == before


def start_alone(cluster, broker):
    voters = broker.settings.pop(VOTERS)
    broker.start()
    broker.settings[VOTERS] = voters
    wait_for("a cluster of one", lambda: cluster.live_brokers(broker) == [broker.node_id])


def test_a_topic_with_the_longest_name_is_deleted(cluster):
    name = "a" * 249
    write_record(cluster, name, replicas=3)
    absent = next(broker for broker in cluster.brokers if broker.node_id != cluster.controller())
    absent.stop()
    command(cluster.running()[0], "topics", "delete", name)
    cluster.start()
    wait_for("the deletion", lambda: not any((broker.data / f"{name}-0").exists() for broker in cluster.brokers))
    write_record(cluster, name, replicas=3)
    assert_record_is_served(cluster, name)


def test_backups_inside_a_log_directory_are_kept(stopped):
    (broker,) = stopped.brokers
    notes = broker.data / "backup-2026-12-24" / "notes.txt"
    notes.parent.mkdir()
    notes.write_text("mine")
    copies = [broker.data / name for name in ("backup-orders-0", "orders-20261224")]
    for copy in copies:
        shutil.copytree(broker.data / "orders-0", copy)
    assert_record_is_served(stopped)
    stopped.stop()
    assert notes.read_text() == "mine"
    assert all(b"kept" in (copy / f"{0:020}.log").read_bytes() for copy in copies)


def test_the_metadata_log_is_found_in_any_log_directory(stopped):
    (broker,) = stopped.brokers
    for directories in (f"{broker.directory / 'new'},{broker.data}", str(broker.data)):
        broker.settings["log.dirs"] = directories
        assert_record_is_served(stopped)
        stopped.stop()
    assert not (broker.directory / "new" / METADATA).exists()


def test_a_misplaced_ambiguous_or_missing_metadata_log_is_refused(stopped):
    (broker,) = stopped.brokers
    other = broker.directory / "other"
    broker.settings["metadata.log.dir"] = str(other)
    assert_refused_untouched(broker, f"the metadata log is in {broker.data}")
    assert not other.exists()

    del broker.settings["metadata.log.dir"]
    shutil.copytree(broker.data / METADATA, other / METADATA)
    broker.settings["log.dirs"] = f"{other},{broker.data}"
    assert_refused_untouched(broker, "several directories hold a metadata log")

    shutil.rmtree(broker.data / METADATA)
    broker.settings["log.dirs"] = str(broker.data)
    assert_refused_untouched(broker, "no directory holds the metadata log")

    broker.settings["metadata.log.dir"] = str(other)
    assert_record_is_served(stopped)


def test_voters_with_partitions_but_no_metadata_form_no_new_cluster(unstarted):
    cluster = unstarted(2)
    for broker in cluster.brokers:
        broker.settings["metadata.log.dir"] = str(broker.directory / "metadata")
    write_record(cluster.start(), replicas=2)
    cluster.destroy()
    for broker in cluster.brokers:
        broker.settings["metadata.log.dir"] += "-typo"
        broker.log_file.unlink()
        broker.start()
    wait_for("the first voter to decline", lambda: "waits for a leader" in cluster.broker(1).log_text())
    assert "will not form a new cluster" in cluster.broker(1).log_text()
    cluster.destroy()
    for broker in cluster.brokers:
        broker.settings["metadata.log.dir"] = str(broker.directory / "metadata")
    assert_record_is_served(cluster)


@pytest.mark.parametrize(("file", "text"), [
    ("meta.properties", "version=0\nbroker.id=1\n"),
    ("meta.properties", "#\n#Thu Dec 24\nversion=1\nnode.id=1\n"),
    ("bootstrap.checkpoint", ""),
    (f"{METADATA}/quorum-state", '{"leaderId":1,"data_version":1}'),
])
def test_a_directory_of_apache_kafka_is_refused(unstarted, file, text):
    (broker,) = unstarted(1).brokers
    (broker.data / file).parent.mkdir(parents=True)
    (broker.data / file).write_text(text)
    broker.settings["log.dirs"] = f"{broker.directory / 'new'},{broker.data}"
    assert_refused_untouched(broker, "belongs to Apache Kafka")


def test_a_directory_of_a_newer_release_is_refused(stopped):
    (broker,) = stopped.brokers
    file = broker.data / "meta.properties"
    text = file.read_text()
    for newer in (text + "feature.future.version=1\n", text.replace("group.version=1", "group.version=99")):
        file.write_text(newer)
        assert_refused_untouched(broker, "needs a newer release")


def test_nodes_that_ran_alone_refuse_to_merge_and_the_advice_works(unstarted):
    cluster = unstarted(3)
    first, *others = cluster.brokers
    start_alone(cluster, first)
    write_record(cluster)
    for broker in others:
        start_alone(cluster, broker)
    cluster.stop()
    for broker in others:
        first.start()
        wait_for("the first node to wait", lambda: "serves once a majority" in first.log_text())
        assert first.get("/readyz")[0] == 503
        assert "start the other nodes with empty log.dirs" in refusal(broker)
        assert "joins the quorum" not in first.log_text()
        first.kill()
        first.log_file.unlink()
        broker.wipe()
    assert_record_is_served(cluster)


def test_a_node_waits_for_its_bootstrap_server_on_the_same_port_of_another_host(unstarted):
    cluster = unstarted(2)
    first, second = cluster.brokers
    port = first.settings["listeners"].rpartition(":")[2]
    for broker in cluster.brokers:
        del broker.settings[VOTERS]
        controller = f"127.0.0.{broker.node_id + 1}:{port}"
        broker.settings["listeners"] = f"PLAINTEXT://{broker.address},CONTROLLER://{controller}"
        broker.settings["controller.quorum.bootstrap.servers"] = f"127.0.0.2:{port}"
    second.start()
    wait_for("the second node to wait", lambda: "waiting for the metadata quorum" in second.log_text())
    assert cluster.start().controller() == first.node_id


@pytest.mark.long
def test_copies_of_a_zookeeper_era_file_are_advised_a_quorum_that_survives_a_failure(unstarted):
    cluster = unstarted(3)
    first, second, third = cluster.brokers
    (unused_port,) = free_ports(1)
    for broker in cluster.brokers:
        broker.settings = {
            "broker.id": str(broker.node_id),
            "listeners": f"PLAINTEXT://{broker.address}",
            "log.dirs": str(broker.data),
            "zookeeper.connect": f"localhost:{unused_port}",
            "zookeeper.connection.timeout.ms": "100",
            "vltava.http.listener": "",
        }
    third.start()
    cluster.wait_ready()
    third.stop()
    third.process = None
    first.start()
    cluster.wait_ready()
    write_record(cluster)
    advice = refusal(second)
    assert not second.data.exists()
    assert "restart broker 1. The entry for broker 3 is a guess" in advice
    (voters,) = re.findall(rf"^{VOTERS}=(1@{first.address},2@{second.address}),3@", advice, re.MULTILINE)

    third.settings.update({"process.roles": "broker", VOTERS: f"1@{first.address}"})
    assert "has run alone and holds a separate cluster" in refusal(third)
    third.wipe()
    del third.settings["process.roles"]
    first.stop()
    for broker in cluster.brokers:
        broker.settings[VOTERS] = f"{voters},3@{third.address}"
    assert_record_is_served(cluster)
    wait_for("three voters", lambda: "learner" not in command(first, "quorum"))
    first.kill()
    cluster.wait_ready()
    create_topic(cluster, "afterwards", replicas=2)
