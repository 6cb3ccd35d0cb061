"""What a node that is told to import does with its directories. `tests/mirror/test_import.py` runs Kafka itself."""

import re

import pytest

from harness.kafka import CLUSTER_ID
from harness.processes import running, wait_for
from harness.startup import fingerprint, refusal
from harness.takeover import IMPORT, checksums, import_kafka
from harness.topics import consume
from upgrade import archives, fixture
from upgrade.kafka_import import FROM_KAFKA

VOTERS = "controller.quorum.voters"
ADVICE = "outside its volume"


def use_bootstrap_servers(cluster):
    for node in cluster.nodes:
        node.settings["controller.quorum.bootstrap.servers"] = re.sub(r"\d+@", "", node.settings.pop(VOTERS))


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_an_empty_single_node_is_refused(new_cluster, is_dynamic):
    cluster = new_cluster(1, vltava_import_kafka="true")
    if is_dynamic:
        use_bootstrap_servers(cluster)
    assert ADVICE in refusal(cluster.brokers[0])
    assert not cluster.brokers[0].data.exists()


@pytest.mark.parametrize("is_dynamic", [False, pytest.param(True, marks=pytest.mark.long)])
def test_empty_nodes_join_a_cluster_but_form_none(new_cluster, is_dynamic):
    cluster = new_cluster(3, vltava_import_kafka="true", cluster_id="4L6g3nShT-eMCtK--X86sw")
    if is_dynamic:
        use_bootstrap_servers(cluster)
    founder, *others = cluster.brokers
    # An empty metadata log is no cluster either.
    founder.settings["vltava.import.kafka"] = "false"
    for node in cluster.nodes:
        node.start()
    wait_for("the founder's wait", lambda: "no controller answers" in founder.log_text())
    founder.kill()
    founder.settings |= IMPORT
    founder.start()
    wait_for("the advice", lambda: all(ADVICE in node.log_text() for node in cluster.nodes))
    assert "forming" not in founder.log_text() and not any(node.data.exists() for node in others)

    cluster.destroy()
    for node in cluster.nodes:
        node.settings["vltava.import.kafka"] = "false"
    replaced = cluster.start().brokers[2]
    replaced.stop()
    replaced.data.rename(replaced.data.with_name("lost"))
    replaced.settings |= IMPORT
    assert cluster.start().live_brokers(replaced) and "joins the running cluster empty" in replaced.log_text()


@pytest.mark.parametrize("is_importing", ["false", "true"])
def test_a_broker_with_zookeeper_is_sent_to_the_mirror(new_cluster, is_importing):
    (node,) = new_cluster(1, vltava_import_kafka=is_importing).brokers
    (node.data / "orders-0").mkdir(parents=True)
    (node.data / "meta.properties").write_text("#\nversion=0\nbroker.id=1\n")
    before = fingerprint(node.data)
    for said in [refusal(node), import_kafka(node, "--dry-run", 1)]:
        assert re.search("with ZooKeeper.*vltava mirror.*docs/start/migration.md", said)
    assert fingerprint(node.data) == before


@pytest.fixture
def on_kafka(tmp_path):
    """A node with the directory of a stopped Kafka 4.4."""
    archives.unpack("8ce3c53-import", tmp_path)
    cluster = fixture.single_broker(tmp_path)
    cluster.broker(1).settings |= IMPORT
    import_kafka(cluster.broker(1), "--revert")
    return cluster


def mark_as_migrated(node):
    identity = node.data / "meta.properties"
    identity.write_text(identity.read_text().replace("version=1", "version=0").replace("node.id", "broker.id"))


def test_a_broker_that_has_migrated_from_zookeeper_is_imported(on_kafka):
    mark_as_migrated(on_kafka.broker(1))
    with running(on_kafka):
        assert [record.value() for record in consume(on_kafka, "orders", len(FROM_KAFKA))] == list(FROM_KAFKA)


def test_a_copy_that_lacks_the_only_replica_of_a_partition_is_refused(on_kafka, tmp_path):
    node = on_kafka.broker(1)
    (node.data / "orders-0").rename(tmp_path / "not-copied")
    for said in [import_kafka(node, "--dry-run", 1), refusal(node)]:
        assert "lacks 1 of this broker's partitions, such as orders-0" in said
    node.settings["vltava.import.leave.behind"] = "missing-records"
    import_kafka(node, "--dry-run")


@pytest.mark.parametrize(("has_migrated", "files"), [
    (False, {"orders-0/leader-epoch-checkpoint": "0\n0\n"}),
    (False, {"orders-0/leader-epoch-checkpoint": "0\n1\n1 4\n"}),
    (True, {"orders-0/leader-epoch-checkpoint": "0\n1\n1 4\n", "log-start-offset-checkpoint": "0\n1\norders 0 4\n"}),
    (True, {"cleaner-offset-checkpoint": "0\n1\norders 0 2\n"}),
], ids=["no-epoch", "later-epoch", "deleted", "compacted"])  # fmt: skip
def test_a_message_of_an_old_format_inside_a_segment_is_refused(on_kafka, has_migrated, files):
    node = on_kafka.broker(1)
    segment = max(node.data.glob("orders-0/*.log"))
    # Its offset, size, CRC and magic, then the attributes, timestamp, key and value.
    message = len(FROM_KAFKA).to_bytes(8) + (22).to_bytes(4) + b"crc!\x01" + bytes(17)
    segment.write_bytes(segment.read_bytes() + message)
    for name, text in files.items():
        (node.data / name).write_text(text)
    if has_migrated:
        mark_as_migrated(node)
    before = checksums(on_kafka)
    assert f"{segment} has messages of format 0 or 1" in refusal(node)
    assert checksums(on_kafka) == before


def test_a_cluster_id_is_accepted_as_it_was_given_to_an_older_kafka(on_kafka):
    """Kafka before 3.7 stores the id with other bits after its last byte."""
    on_kafka.broker(1).settings["cluster.id"] = CLUSTER_ID[:-1] + "z"
    assert f"of cluster {CLUSTER_ID}" in import_kafka(on_kafka.broker(1), "--dry-run")
    on_kafka.broker(1).settings["cluster.id"] = CLUSTER_ID[:-1] + "A"
    assert "check log.dirs and CLUSTER_ID" in import_kafka(on_kafka.broker(1), "--dry-run", 1)
