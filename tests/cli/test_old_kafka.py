"""The commands, Kafka's tools, Connect, the mirror and the registry against old releases of Apache Kafka."""

import json
import re

import pytest
from harness.commands import run_vltava
from harness.connect import TIMEOUT, DistributedWorker, Worker, group_settings, write_properties
from harness.kafka import KafkaCluster
from harness.processes import SHORT_REBALANCE_DELAY, free_ports, running, wait_for
from mirror.sources import ZooKeeperCluster, jars

from shell import Shell

pytestmark = pytest.mark.long

SETTINGS = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "1",
            "super.users": "User:ANONYMOUS", "log.cleaner.dedupe.buffer.size": "8000000", **SHORT_REBALANCE_DELAY}

#: Command lines in order, each with a pattern of its standard output.
WORKING = [
    ("topics create orders --partitions 1 --replication-factor 1", ""),
    ("produce orders a b c", ""),
    ("produce orders d --transactional-id payer", ""),
    ("consume orders --values --read-committed", "^a\nb\nc\nd\n$"),
    ("consume orders --values --last 1", "^d\n$"),
    ("consume orders --values --group billing --max 2", "^a\nb\n$"),
    ("groups list", "billing"),
    ("groups describe billing", r"orders +0 +2 +5 +3"),
    ("groups reset billing --to 1 --execute", ""),
    ("kafka-consumer-groups --describe --group billing", r"billing +orders +0 +1 +5 +4"),
    ("kafka-groups --list", r"billing +Classic"),
    ("groups delete billing", ""),
    ("topics grow orders --partitions 2", ""),
    ("configs set topic orders retention.ms=3600000 --allow-destructive", ""),
    ("kafka-configs --describe --topic orders", "retention.ms=3600000"),
    ("kafka-topics --describe --topic orders", "PartitionCount: 2"),
    ("topics list --sizes", "orders"),
    ("kafka-log-dirs --describe", '"orders-0"'),
    ("kafka-get-offsets --topic orders", "orders:0:5\norders:1:0\n"),
    ("purge orders --before 2 --partition 0 --execute", ""),
    ("kafka-get-offsets --topic orders --time earliest", "orders:0:2\n"),
    ("kafka-console-consumer --topic orders --from-beginning --max-messages 2", "^c\nd\n$"),
    ("acls allow carol read --topic orders", ""),
    ("kafka-acls --list", "User:carol"),
    ("quotas set --user carol producer_byte_rate=1000", ""),
    ("quotas list", "carol"),
    ("users set carol", ""),
    ("users list", "carol"),
    ("export", "orders"),
    ("brokers", "127.0.0.1"),
    ("kafka-broker-api-versions", r"Metadata\(3\): 0 to 1[12]"),
    ("kafka-leader-election --election-type preferred --all-topic-partitions", ""),
    ("kafka-reassign-partitions --list", "No partition reassignments"),
    ("topics delete orders", ""),
]

#: Command lines, each with the feature that it names and the releases that lack it.
REFUSED = [
    ("queues create q --topic t", "queues (share groups), which need Kafka 4.2", {"2.8", "3.5"}),
    ("consume t --queue q", "queues (share groups), which need Kafka 4.2", {"2.8", "3.5"}),
    ("kafka-console-share-consumer --topic t", "queues (share groups), which need Kafka 4.2", {"2.8", "3.5"}),
    ("kafka-console-consumer --topic t --command-property group.protocol=consumer", "needs Kafka 4.0", {"2.8", "3.5"}),
    ("configs describe group g", "group configs, which need Kafka 4.0", {"2.8", "3.5"}),
    ("configs set client-metrics m interval.ms=1000", "client metrics configs", {"2.8", "3.5"}),
    ("kafka-get-offsets --topic t --time latest-tiered", "need Kafka 3.9", {"2.8", "3.5"}),
    ("kafka-cluster list-endpoints --include-fenced-brokers", "fenced brokers", {"2.8", "3.5"}),
    ("kafka-get-offsets --topic t --time max-timestamp", "need Kafka 3.0", {"2.8"}),
    ("transactions list", "needs Kafka 3.0", {"2.8"}),
    ("quorum", "needs KRaft", {"2.8"}),
]


@pytest.fixture(scope="module", params=["2.8", "3.5"])
def release(request):
    return request.param


@pytest.fixture(scope="module")
def kafka(release, tmp_path_factory):
    """With ZooKeeper, only one of the two brokers serves the controller's requests."""
    directory = tmp_path_factory.mktemp("old") / release
    if release == "2.8":
        cluster = ZooKeeperCluster(directory, 2, authorizer_class_name="kafka.security.authorizer.AclAuthorizer",
                                   **SETTINGS)
    else:
        cluster = KafkaCluster(directory, jars=jars(release), **SETTINGS,
                               authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer")
    with running(cluster):
        shell = Shell(cluster.bootstrap)
        shell.create("t", "1")
        cluster.wait_in_sync("t")
        shell.run("produce t x")
        yield cluster


def run(kafka, line, code=0):
    return Shell(kafka.bootstrap, *[] if line.startswith("kafka-") else ["--timeout", "40"]).run(line, code)


def test_commands_work(kafka):
    for line, pattern in WORKING:
        # A broker may be a moment behind the previous change.
        wait_for(f"{pattern} from {line}", lambda it=line, text=pattern: re.search(text, run(kafka, it).stdout), 10, 1)


def test_a_forecast_counts_records(kafka):
    pattern = r"topic t will lose its only record \(\d+ B\) at the next retention check, within 5m\nnote: that deletes"
    assert re.search(pattern, run(kafka, "configs set topic t retention.ms=30 --dry-run").stderr)
    assert "topic t will lose" in run(kafka, "configs set broker default log.retention.ms=30 --dry-run").stderr
    assert "warning" not in run(kafka, "configs set topic t retention.ms=30d --dry-run").stderr


def test_commands_name_the_missing_feature(kafka, release):
    for line, feature, releases in REFUSED:
        done = run(kafka, line, None)
        assert feature in done.stdout + done.stderr if release in releases else done.returncode == 0, done


def test_the_doctor_does_not_ask_for_a_quorum(kafka):
    assert "Restore the quorum" not in run(kafka, "doctor", None).stdout
    assert "not checked for the cluster" not in run(kafka, "doctor --production", None).stdout


@pytest.mark.parametrize("kind", [Worker, DistributedWorker])
def test_connect_copies_a_file(kafka, tmp_path, kind):
    name, source, sink = kind.__name__, tmp_path / "in", tmp_path / "out"
    factors = {f"{topic}.storage.replication.factor": 1 for topic in ("config", "offset", "status")}
    settings = group_settings(name) | factors if kind is DistributedWorker else {}
    worker = kind(tmp_path, kafka.bootstrap, settings | {"vltava.rest.file.directory": tmp_path})
    source.write_text("one\n")
    try:
        worker.start()
        worker.create({"name": "source", "connector.class": "FileStreamSource", "file": str(source), "topic": name})
        worker.create({"name": "sink", "connector.class": "FileStreamSink", "file": str(sink), "topics": name})
        wait_for("the copy", lambda: sink.read_text() == "one\n", TIMEOUT)
        worker.stop()
        if kind is DistributedWorker:
            source.write_text("one\ntwo\n")
            worker.start()
            wait_for("the copy to continue", lambda: sink.read_text() == "one\ntwo\n", TIMEOUT)
    finally:
        worker.kill()


def test_a_mirror_copies_records_and_offsets(kafka, make_cluster):
    run(kafka, "consume t --group reader --max 1")
    vltava = make_cluster(1, offsets_topic_num_partitions="1")
    run(vltava, f"mirror create m --source {kafka.bootstrap} --topics t")
    run(vltava, "mirror status m --wait")
    assert [row["result"] for row in json.loads(run(vltava, "mirror verify m --output json").stdout)] == ["equal"]
    run(vltava, "mirror promote m --yes --quiet-period 0")
    assert vltava.committed("reader")["t", 0][0] == 1


def test_a_separate_registry_says_that_it_needs_vltava(kafka, tmp_path):
    settings = {"listeners": f"http://127.0.0.1:{free_ports(1)[0]}", "kafkastore.bootstrap.servers": kafka.bootstrap}
    file = write_properties(tmp_path / "registry.properties", settings)
    assert "a broker is Apache Kafka" in run_vltava("schema-registry", file, code=1).stderr
