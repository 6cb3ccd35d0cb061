"""A cluster goes from Vltava to Apache Kafka and back, with everything in it."""

import re
import shlex
import subprocess
from contextlib import closing

import pytest
from audit import Client, assert_carried_over, read_state
from histories import SETTINGS, History, RunningClients, prepare
from mirroring import TIMEOUT, run
from resources import Producer, Topic
from sources import jars

from harness.commands import run_vltava
from harness.kafka import java_command
from harness.object_store import FileStore
from harness.processes import replicated_on, wait_for
from harness.startup import refusal
from harness.takeover import directories, import_kafka, successor
from harness.topics import consume, create_topic, produce
from harness.way_back import convert, return_to_kafka, returned


def stop(cluster):
    """Kafka's brokers need their controller for a clean stop."""
    for node in cluster.brokers if cluster.controllers else []:
        node.stop(TIMEOUT)
    cluster.stop()


def leave(vltava, release):
    """Converts a stopped cluster. Returns the Kafka cluster, not started, and the notes of the dry runs."""
    series = release[:3]
    said = "".join(return_to_kafka(node, "--to", series, "--dry-run") for node in vltava.nodes)
    convert(vltava, series)
    snapshots = [[it for directory in directories(node) for it in directory.glob("__cluster_metadata-0/*.checkpoint")]
                 for node in vltava.nodes]
    assert len({(snapshot.name, snapshot.read_bytes()) for (snapshot,) in snapshots}) == 1
    return returned(vltava, jars(release)), "\n".join(sorted(set(re.findall("Note: .*", said))))


def start_in_sync(cluster):
    cluster.start()
    topics = Client(cluster).require("Metadata", Topics=None)["Topics"]
    cluster.wait_in_sync(*(it["Name"] for it in topics if it["Name"] != "__share_group_state"), timeout=2 * TIMEOUT)
    return cluster


def check_features(kafka):
    """Kafka has the newest `metadata.version` of its release, and only features that it knows."""
    response = Client(kafka).require("ApiVersions", 4, ClientSoftwareName="test", ClientSoftwareVersion="1")
    supported = {it["Name"]: it["MaxVersion"] for it in response["SupportedFeatures"]}
    finalized = {it["Name"]: it["MaxVersionLevel"] for it in response["FinalizedFeatures"]}
    assert finalized["metadata.version"] == supported["metadata.version"]
    assert all(level <= supported[name] for name, level in finalized.items())


@pytest.mark.long
@pytest.mark.parametrize(("release", "brokers", "roles", "seed", "trips"), [
    ("4.4", 1, "combined", 0, 1),
    ("4.4", 3, "combined", 1, 2),
    ("4.3.1", 3, "dedicated", 2, 1),
    ("4.2.0", 3, "combined", 3, 1),
    ("4.1.0", 3, "dedicated", 4, 1),
])  # fmt: skip
def test_a_round_trip_loses_only_what_the_dry_run_lists(new_cluster, adopt, tmp_path, release, brokers, roles, seed,
                                                        trips):
    # Kafka exits if tiered storage is enabled without a plugin.
    (tmp_path / "bucket").mkdir()
    settings = SETTINGS | replicated_on(brokers) | FileStore(tmp_path / "bucket").settings
    vltava = new_cluster(brokers, separate_controller=roles == "dedicated", **settings)
    login_ports = prepare(vltava)
    history = History(vltava.start(), seed, login_ports)

    def go_on_and_stop(cluster):
        """One of several brokers misses the last round, in its partitions and in its metadata log."""
        history.go_on(cluster)
        if brokers > 1:
            history.random.choice(cluster.brokers).stop(TIMEOUT)
            history.go_on(cluster)
        clients.wait_for_progress()
        state = read_state(cluster)
        stop(cluster)
        return state

    # Kafka 4.1 parses a share member's id as URL-safe Base64, and librdkafka's often has a "+".
    with closing(RunningClients(vltava, has_share_member=not release.startswith("4.1"))) as clients:
        for _ in range(trips):
            before = go_on_and_stop(vltava)
            kafka, notes = leave(vltava, release)
            # In a controlled shutdown, Kafka's last broker lists none, and librdkafka may then never reconnect.
            # Its last voter waits five minutes for the quorum.
            for node in kafka.brokers:
                node.start_options = ["--override", "controlled.shutdown.enable=false"]
            unasked = adopt(successor(kafka, vltava_import_kafka="false"))
            assert "vltava.import.kafka=true" in refusal(unasked.brokers[0])
            state = assert_carried_over(before, start_in_sync(adopt(kafka)), notes)
            assert not [key for key in state if key[0] == "config" and key[-1].startswith("vltava.")]
            check_features(kafka)
            assert Client(kafka).supports("StreamsGroupHeartbeat") != ("streams groups" in notes)

            before = go_on_and_stop(kafka)
            vltava = adopt(successor(kafka, vltava_balancer_mode="off"))
            notes = "".join(import_kafka(node, "--dry-run") for node in vltava.nodes)
            assert_carried_over(before, start_in_sync(vltava), notes)
            for node in vltava.nodes:
                import_kafka(node, "--finalize")
        history.go_on(vltava)
        clients.wait_for_progress()
        clients.check(vltava)
    vltava.assert_no_panic()


@pytest.mark.long
@pytest.mark.parametrize(("release", "unclean"), [("4.4", "topic"), ("4.2.0", "cluster"), ("4.1.0", "file")])
def test_kafka_waits_for_the_longest_replica(new_cluster, adopt, release, unclean):
    """Broker 1 is stale, and broker 2 is an eligible leader that lacks the last records."""
    setting = "unclean.leader.election.enable"
    vltava = new_cluster(3, separate_controller=True, offsets_topic_num_partitions="1", **replicated_on(3),
                         **{setting: "true"} if unclean == "file" else {}).start()
    run_vltava("kafka-topics", "--bootstrap-server", vltava.bootstrap, "--create", "--topic", "orders",
               "--replica-assignment", "1:2:3")
    if unclean != "file":
        run(vltava, f"configs set {'topic orders' if unclean == 'topic' else 'broker default'} {setting}=true")
    vltava.wait_in_sync("orders")
    values = [b"%d" % number for number in range(300)]
    for index, node in enumerate(vltava.brokers):
        records = [{"value": value} for value in values[100 * index:][:100]]
        produce(vltava, "orders", records, enable_idempotence=False, acks=1 if index == 2 else -1)
        node.stop()
    vltava.stop()
    kafka, notes = leave(vltava, release)
    assert setting in notes
    *shorter, longest = adopt(kafka).brokers
    for node in [*kafka.controllers, *shorter]:
        node.start()
    kafka.wait_ready(2 * TIMEOUT)
    assert kafka.topic("orders")[0]["isr"] == [longest.node_id]
    assert read_setting(kafka, setting) == "false"
    assert [it.value() for it in consume(start_in_sync(kafka), "orders")] == values
    (command,) = re.findall(rf"`([^`]*kafka-configs[^`]*{setting}[^`]*)`", notes)
    tool = shlex.join(java_command("kafka.admin.ConfigCommand", jars=jars("4.2.0")))
    script = f'kafka-configs.sh() {{ {tool} "$@"; }}; {command.replace("HOST:PORT", longest.address)}'
    subprocess.run(["bash", "-ec", script], check=True)
    wait_for("the restored config", lambda: read_setting(kafka, setting) == "true")


@pytest.mark.long
@pytest.mark.parametrize("release", ["4.1.0", "4.4"])
def test_kafka_recognizes_each_batch_that_a_producer_may_retry(new_cluster, adopt, release):
    """Topic `short` has only those batches. In `long`, they follow a marker, and are amid two open transactions."""
    vltava = new_cluster(1, offsets_topic_num_partitions="1", transaction_state_log_num_partitions="1").start()
    client = Client(vltava)
    short, long = Topic(client, "short"), Topic(client, "long")
    for topic in short, long:
        create_topic(vltava, topic.name)
    client.require("FindCoordinator", 1, Key="any", KeyType=1)
    before, amid = Producer(client, "before", long).initialized(), Producer(client, "amid", long).initialized()
    amid.written().ended(False)
    wait_for("the marker", lambda: long.offset(-1) == 3)
    before.written()
    retrying = [Producer(client, None, topic).initialized() for topic in (short, long)]
    for _ in range(5):
        for producer in [*retrying, before, amid]:
            producer.written()
    ends = [short.offset(-1), long.offset(-1)]
    vltava.stop()

    kafka = adopt(leave(vltava, release)[0]).start()
    short.pair = long.pair = Client(kafka)
    for producer in [*retrying, before, amid]:
        producer.pair = long.pair
        producer.sequence -= 10
        for _ in range(5):
            producer.written()
    assert [short.offset(-1), long.offset(-1)] == ends
    (topic,) = long.pair.require("DescribeProducers", Topics=long.entry(PartitionIndexes=[0]))["Topics"]
    first_offsets = {it["ProducerId"]: it["CurrentTxnStartOffset"] for it in topic["Partitions"][0]["ActiveProducers"]}
    assert first_offsets == {before.id: 3, retrying[1].id: -1, amid.id: 9}
    before.ended(False)
    amid.ended(True)
    wait_for("the markers", lambda: long.offset(-1) == ends[1] + 2)
    committed = [offset for offset in range(5, ends[1]) if (offset - 5) % 6 not in (2, 3)]
    wait_for("the records", lambda: [it.offset() for it in consume(kafka, "long")] == committed)


def read_setting(cluster, name):
    resource = {"ResourceType": 2, "ResourceName": "orders", "ConfigurationKeys": [name]}
    return Client(cluster).require("DescribeConfigs", Resources=[resource])["Results"][0]["Configs"][0]["Value"]
