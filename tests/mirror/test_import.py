"""Vltava takes over the directories of a stopped Apache Kafka cluster, and gives them back."""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from confluent_kafka import Consumer, ShareConsumer, TopicCollection
from confluent_kafka.admin import AdminClient
from mirroring import TIMEOUT, commit, committed, producer, purge, run
from share_group import ShareGroup
from shares import ACCEPT, REJECT, RELEASE
from sources import ZooKeeperCluster, jars

from harness import doctor
from harness.commands import run_vltava
from harness.kafka import QUICK_START_JVM, KafkaCluster, KafkaNode
from harness.processes import Cluster, binary, wait_for
from harness.sasl import MODULES
from harness.secure import AUTHORIZER
from harness.startup import refusal
from harness.takeover import checksums, directories, import_kafka, successor
from harness.topics import consume, create_topic, deliver, produce

SETTINGS = {
    "offsets_topic_num_partitions": "2",
    "transaction_state_log_num_partitions": "1",
    "log_cleaner_backoff_ms": "200",
    "log_retention_check_interval_ms": "500",
    # A killed Kafka forgets the deletions since this checkpoint.
    "log_flush_start_offset_checkpoint_interval_ms": "100",
    "log_initial_task_delay_ms": "0",
    "log_segment_delete_delay_ms": "100",
    "authorizer_class_name": AUTHORIZER,
    "super_users": "User:ANONYMOUS",
}
TOPICS = ["orders", "table", "ledger"]
ORIGINALS = "vltava-kafka"


@pytest.fixture
def new_kafka(new_cluster):
    def new(release="4.4", brokers=1, **options):
        return new_cluster(brokers, KafkaCluster, jars=jars(release), **SETTINGS | options)

    return new


@pytest.fixture
def take_over(new_cluster):
    """Vltava nodes on Kafka's directories, which end with the test."""
    return lambda kafka, **overrides: new_cluster(0, lambda *_: successor(kafka, **overrides))


def values(cluster, topic):
    return [(it.offset(), it.key(), it.value()) for it in consume(cluster, topic)]


def state(cluster, has_scram=True):
    """What must survive, as Vltava's commands see it."""
    lines = ["acls list", "quotas list", "configs describe topic table", *["users list"] * has_scram]
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    partitions = {topic: cluster.topic(topic)[0]["replicas"] for topic in TOPICS}
    topic_ids = [str(it.result(TIMEOUT).topic_id) for it in admin.describe_topics(TopicCollection(TOPICS)).values()]
    identity = admin.describe_cluster().result(TIMEOUT).cluster_id, topic_ids, committed(cluster, "readers", "orders")
    rows = [row for line in lines for row in json.loads(run(cluster, line).stdout)]
    rows = sorted(str(row) for row in rows if "BROKER" not in row.get("source", ""))
    # Compaction may go on at any time.
    table = {key: (offset, value) for offset, key, value in values(cluster, "table")}
    return identity, partitions, rows, values(cluster, "orders"), values(cluster, "ledger"), table


def fill(kafka, has_scram=True):
    """Returns a producer with an open transaction."""
    create_topic(kafka, "orders", segment_ms="300")
    create_topic(kafka, "ledger", segment_ms="300", segment_bytes=str(1 << 20), preallocate="true")
    create_topic(kafka, "table", cleanup_policy="compact", segment_ms="1", min_cleanable_dirty_ratio="0.01")
    writer, transactions = producer(kafka), producer(kafka, "ledger")
    for step in range(6):
        # Many small batches in flight, which a follower appends together.
        produce(kafka, "orders", [{"value": b"%d" % n * 200} for n in range(200)], batch_num_messages=2, linger_ms=0)
        # The end of each segment is overwritten by the next one.
        for key in [b"once %d" % step if step % 2 else b"again", b"again"]:
            deliver(writer, "table", [{"key": key, "value": b"%d" % step}])
        transactions.begin_transaction()
        deliver(transactions, "ledger", [{"value": b"%d" % step}])
        (transactions.commit_transaction if step % 2 else transactions.abort_transaction)(TIMEOUT)
        time.sleep(0.1)
    wait_for("compaction", lambda: len(values(kafka, "table")) <= 5, TIMEOUT, 0.5)
    purge(kafka, "orders", 7)
    commit(kafka, "readers", "orders", 100)
    run(kafka, "acls allow alice read --topic orders --topic gone")
    run(kafka, "acls delete --principal alice --topic gone")
    run(kafka, "quotas set --user alice consumer_byte_rate=1000000")
    if has_scram:
        run_vltava("users", "set", "alice", "-b", kafka.bootstrap, input="secret")
        wait_for("the user", lambda: "alice" in run(kafka, "users list").stdout, TIMEOUT)
    transactions.begin_transaction()
    deliver(transactions, "ledger", [{"value": b"open"}])
    return transactions


def spread(kafka):
    """Gives each broker two log directories, and a third for the metadata."""
    for node in kafka.brokers:
        node.settings |= {"log.dirs": f"{node.data},{node.data}2", "metadata.log.dir": f"{node.data}-metadata"}


def format_dynamic_quorum(kafka):
    """The voters are in the metadata log (KIP-853), which takes many snapshots."""
    voters = kafka.brokers[0].settings["controller.quorum.voters"].split(",")
    initial = ",".join(f"{voter}:{'A' * 10}{index}{'A' * 11}" for index, voter in enumerate(voters, 1))
    for node in kafka.brokers:
        del node.settings["controller.quorum.voters"]
        node.settings["controller.quorum.bootstrap.servers"] = ",".join(voter.split("@")[1] for voter in voters)
        node.settings["metadata.log.max.record.bytes.between.snapshots"] = "1000"
        node.format_options = ["--initial-controllers", initial]


@pytest.mark.long(except_ids=["4.4-killed-1"])
@pytest.mark.parametrize(("release", "end", "brokers"), [
    ("4.4", "killed", 1),
    ("4.4", "stopped", 3),
    ("4.4", "killed", 3),
    ("3.9.0", "stopped", 3),
    ("3.9.0", "killed", 3),
    ("3.9.0", "dedicated", 2),
    ("4.4", "dynamic", 3),
])  # fmt: skip
def test_a_cluster_is_taken_over_and_given_back(new_kafka, take_over, release, end, brokers):
    kafka = new_kafka(release, brokers, separate_controller=end == "dedicated")
    if end == "dedicated":
        spread(kafka)
    if end == "dynamic":
        format_dynamic_quorum(kafka)
    for node in kafka.brokers:
        node.settings["min.insync.replicas"] = str(min(brokers, 2))
    transactions, vltava = fill(kafka.start()), take_over(kafka)
    before = state(kafka)
    assert "is running on" in refusal(vltava.brokers[0])
    assert "Refused: Kafka or Vltava is running" in import_kafka(vltava.brokers[0], "--dry-run", 1)
    if end == "killed":
        kafka.destroy()
    else:
        for node in [*kafka.brokers, *kafka.controllers] if end == "dedicated" else []:
            node.stop()
        kafka.stop()
    originals = checksums(kafka)
    assert "vltava.import.kafka=true" in refusal(take_over(kafka, vltava_import_kafka="false").brokers[0])
    assert "users: " in import_kafka(vltava.brokers[0], "--dry-run")
    assert checksums(kafka) == originals

    vltava.start().wait_in_sync(*TOPICS)
    assert state(vltava) == before
    # No replica was fetched again.
    for node in vltava.brokers:
        segments = sorted(it for directory in directories(node) for it in directory.glob("orders-0/*.log"))
        assert segments[0].stat().st_nlink == 2
    assert f'"{min(brokers, 2)}"' in run(vltava, "configs describe broker default").stdout
    # The producer that Kafka knew goes on with its transaction.
    deliver(transactions, "ledger", [{"value": b"later"}])
    transactions.commit_transaction(TIMEOUT)
    wait_for("the commit", lambda: [it[2] for it in values(vltava, "ledger")] == [b"1", b"3", b"5", b"open", b"later"])
    doctor.wait_named(vltava, "keeps Kafka's files")
    findings = [it for it in doctor.findings(vltava.bootstrap) if it.startswith(("warn", "crit"))]
    assert [it for it in findings if not re.search("keeps Kafka's files|nearly full|is the only voter", it)] == []
    for node in vltava.nodes:
        assert not re.findall(".*(?:ERROR|rebuilding transaction|set aside|corrupt(?!=0)).*", node.log_text())
    vltava.stop()
    for directory in (it for node in vltava.brokers for it in node.settings["log.dirs"].split(",")):
        run_vltava("log", "verify", directory)

    vltava.start().wait_in_sync(*TOPICS)
    for value in [b"a", b"b"]:
        produce(vltava, "table", [{"key": key, "value": value} for key in [b"once 1", b"again"]])
    wait_for("compaction", lambda: (b"once 1", b"1") not in [it[1:] for it in values(vltava, "table")], TIMEOUT, 0.5)
    run(vltava, "configs set topic orders retention.ms=1 --allow-destructive")
    wait_for("retention", lambda: not values(vltava, "orders"), TIMEOUT, 0.5)
    assert "is running on" in import_kafka(vltava.brokers[0], "--revert", 1)
    vltava.stop()
    assert checksums(kafka, ORIGINALS) == originals
    for node in vltava.nodes:
        assert "Later writes are not in them" in import_kafka(node, "--revert")
    assert checksums(kafka) == originals
    kafka.start().wait_in_sync(*TOPICS)
    assert state(kafka) == before
    # Kafka's writes do not reach what is kept of Vltava's.
    for topic in TOPICS:
        produce(kafka, topic, [{"key": b"again", "value": b"reverted"}])
    for node in kafka.brokers:
        kept = [it for path in node.settings["log.dirs"].split(",") for it in Path(path).glob("vltava-reverted-*/data")]
        for directory in kept:
            run_vltava("log", "verify", directory)
        (ledger,) = [log for directory in kept for log in directory.glob("ledger-0")]
        assert '"value":"later"' in run_vltava("set-aside", "export", ledger).stdout


def check_round_trip(kafka, vltava, before, transactions, has_scram=True):
    """Imports a stopped cluster that `fill` has written to, and gives it back twice."""
    originals = checksums(kafka)
    vltava.start().wait_in_sync(*TOPICS)
    assert state(vltava, has_scram) == before
    deliver(transactions, "ledger", [{"value": b"later"}])
    transactions.commit_transaction(TIMEOUT)
    wait_for("the commit", lambda: [it[2] for it in values(vltava, "ledger")] == [b"1", b"3", b"5", b"open", b"later"])
    # A broker that outlives its dedicated controller logs the loss of the quorum.
    for broker in vltava.brokers if vltava.controllers else []:
        broker.stop()
    vltava.stop()
    for node in vltava.nodes:
        assert not re.findall(".*(?:ERROR|rebuilding transaction|set aside|corrupt(?!=0)).*", node.log_text())
    said = "".join(import_kafka(node, "--revert") for node in vltava.nodes)
    assert checksums(kafka) == originals
    vltava.start().wait_in_sync(*TOPICS)
    vltava.stop()
    for node in vltava.nodes:
        import_kafka(node, "--revert")
    kafka.start().wait_in_sync(*TOPICS)
    assert state(kafka, has_scram) == before
    kept = [Path(it, "ledger-0") for it in re.findall(r"is kept in (\S+)\. ", said)]
    exported = [run_vltava("set-aside", "export", it).stdout for it in kept if it.exists()]
    assert len(exported) == len(kafka.brokers) and all('"value":"later"' in it for it in exported)


@pytest.mark.long
@pytest.mark.parametrize(("release", "formatted_as", "end", "brokers"), [
    ("3.3", None, "stopped", 1),
    ("3.3", "3.2.3", "stopped", 1),
    ("3.4", None, "killed", 1),
    ("3.5", None, "stopped", 3),
    ("3.6", None, "stopped", 1),
    ("3.7", None, "killed", 1),
    ("3.8", None, "stopped", 1),
    ("4.4", "3.3", "stopped", 1),
])  # fmt: skip
def test_an_older_release_or_metadata_version_is_taken_over(new_kafka, take_over, release, formatted_as, end, brokers):
    """An upgrade of Kafka keeps the `metadata.version`. A cluster that 3.2 has formed has no record of it."""
    kafka = new_kafka(formatted_as or release, brokers, metadata_log_max_record_bytes_between_snapshots="1000")
    if formatted_as:
        create_topic(kafka.start(), "early")
        kafka.stop()
        kafka.brokers[0].jars = jars(release)
    has_scram = (formatted_as or release) >= "3.5"
    transactions = fill(kafka.start(), has_scram)
    before = state(kafka, has_scram)
    if end == "killed":
        checkpoint = kafka.brokers[0].data / "log-start-offset-checkpoint"
        wait_for("the checkpoint", lambda: "orders 0 7" in checkpoint.read_text(), TIMEOUT)
        kafka.destroy()
    kafka.stop()
    vltava = take_over(kafka)
    said = import_kafka(vltava.brokers[0], "--dry-run")
    assert ("not stopped cleanly" in said) == (end == "killed") and "KIP-896" in said
    check_round_trip(kafka, vltava, before, transactions, has_scram)


@pytest.mark.long
def test_the_check_tells_a_running_controller_without_a_lock_from_a_copy(new_kafka, take_over):
    kafka = new_kafka("3.3", separate_controller=True).start()
    (controller,), (node,) = kafka.controllers, take_over(kafka).controllers
    overrides = [f"--override={name}={value}" for name, value in node.settings.items()]
    properties = (controller.directory / "server.properties").read_text()
    assert not (controller.data / ".lock").exists()
    said = run_vltava("import-kafka", "--check", *overrides, input=properties).stdout
    assert "ready for the switch, unless the service has its own `command:`" in said
    kafka.destroy()
    assert "is an old copy" in run_vltava("import-kafka", "--check", *overrides, input=properties, code=1).stdout


@pytest.mark.long
def test_a_missing_log_directory_is_noticed_without_directory_ids(new_kafka, take_over, tmp_path):
    kafka = new_kafka("3.5")
    spread(kafka)
    run(kafka.start(), "topics create orders --partitions 4")
    kafka.stop()
    vltava = take_over(kafka)
    (node,) = vltava.brokers
    second = directories(node)[1]
    second.rename(tmp_path / "unmounted")
    assert "log.dirs lacks 2 of this broker's partitions" in refusal(node)
    (tmp_path / "unmounted").rename(second)
    vltava.start().wait_in_sync("orders")
    ids = [re.findall("directory.id=(.*)", (it / "meta.properties").read_text())[0] for it in directories(node)]
    assert len(set(ids)) == 3


@pytest.mark.long
def test_a_cluster_from_zookeeper_is_taken_over_once_its_migration_is_final(new_cluster, take_over, tmp_path):
    kafka = new_cluster(1, ZooKeeperCluster,
                        **SETTINGS | {"authorizer_class_name": "kafka.security.authorizer.AclAuthorizer"})
    (broker,) = kafka.brokers
    transactions = fill(kafka.start())
    create_topic(kafka, "mixed")
    for version in ["2.8", "0.10.2", "2.8"]:
        run(kafka, f"configs set topic mixed message.format.version={version}")
        # The broker applies the config when it starts, at the latest.
        broker.stop()
        produce(kafka.start(), "mixed", [{"value": b"x"}], enable_idempotence=False)
    broker.stop()
    for node in [take_over(kafka).brokers[0], take_over(kafka, vltava_import_kafka="false").brokers[0]]:
        assert re.search("with ZooKeeper.*vltava mirror.*docs/start/migration.md", refusal(node))

    # A single broker of Kafka 2.8 never stores the topic ids, and KRaft renames a log without one to `-stray`.
    broker.jars, logs = jars("3.9"), [path for path in broker.data.iterdir() if path.is_dir()]
    kafka.start()
    wait_for("the topic ids", lambda: all((log / "partition.metadata").exists() for log in logs), TIMEOUT)
    broker.stop()

    (like,) = Cluster(tmp_path / "kraft", 1, separate_controller=True, **SETTINGS).controllers
    controller = KafkaNode(like, QUICK_START_JVM, jars("3.9"))
    controller.cluster_id = re.findall("cluster.id=(.*)", (broker.data / "meta.properties").read_text())[0]
    migration = {"zookeeper.metadata.migration.enable": "true", "inter.broker.listener.name": "PLAINTEXT",
                 "zookeeper.connect": broker.settings["zookeeper.connect"]}
    controller.settings |= migration
    quorum = {name: like.settings[name] for name in ["controller.quorum.voters", "controller.listener.names"]}
    broker.settings |= migration | quorum
    kafka.controllers = [controller]
    kafka.start()
    metadata_log = controller.data / "__cluster_metadata-0" / f"{0:020}.log"
    wait_for("the migration", lambda: b"consumer_byte_rate" in metadata_log.read_bytes(), 2 * TIMEOUT, 0.5)
    broker.stop()
    assert "finalize that migration" in refusal(take_over(kafka).brokers[0])

    del broker.settings["zookeeper.connect"], broker.settings["zookeeper.metadata.migration.enable"]
    broker.settings |= {"process.roles": "broker", "node.id": broker.settings.pop("broker.id"),
                        "authorizer.class.name": AUTHORIZER}
    kafka.start()
    controller.stop()
    assert "still migrating from ZooKeeper" in import_kafka(take_over(kafka).controllers[0], "--dry-run", 1)
    del controller.settings["zookeeper.connect"], controller.settings["zookeeper.metadata.migration.enable"]
    kafka.start()
    (node,) = take_over(kafka).brokers
    wait_for("the broker's copy of the end of the migration",
             lambda: "still migrating" not in import_kafka(node, "--dry-run", 1), TIMEOUT, 1)
    assert re.search("mixed-0.* format 0 or 1", import_kafka(node, "--dry-run", 1))
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    admin.delete_topics(["mixed"])["mixed"].result(TIMEOUT)
    wait_for("the deletion", lambda: not (broker.data / "mixed-0").exists(), TIMEOUT)
    before = state(kafka)
    for node in [broker, controller]:
        node.stop()
    assert "version=0" in (broker.data / "meta.properties").read_text()
    check_round_trip(kafka, take_over(kafka), before, transactions)


@pytest.mark.long
def test_an_import_is_resumed_after_a_kill_at_every_step_and_then_finalized(new_kafka, take_over, tmp_path):
    kafka = new_kafka()
    spread(kafka)
    fill(kafka.start())
    before = state(kafka)
    kafka.stop()
    originals, vltava = checksums(kafka), take_over(kafka)
    (node,) = vltava.brokers
    overrides = [f"--override={name}={value}" for name, value in node.settings.items()]

    def is_killed(count, *command):
        """At this rename. A node that gets further stops at its first connection."""
        rename = "rename,renameat,renameat2"
        trace = ["strace", "-f", "-o", os.devnull, f"-einject={rename}:signal=KILL:when={count}", f"-etrace={rename}"]
        with subprocess.Popen([*trace, binary(), *command, *overrides], stderr=subprocess.PIPE, text=True,
                              start_new_session=True) as process:
            is_done = any("imported this node's directories" in line for line in process.stderr)
            if is_done:
                os.killpg(process.pid, signal.SIGKILL)
        return not is_done and process.returncode != 0

    count = 1
    while is_killed(count, "serve"):
        if count % 2:
            assert not is_killed(65535, "serve")
        if is_killed(count, "import-kafka", "--revert"):
            assert count == 1 or "was interrupted" in refusal(node)
            import_kafka(node, "--revert")
        assert checksums(kafka) == originals, count
        for kept in list(node.directory.parent.glob("*/vltava-reverted-*")):
            shutil.rmtree(kept)
        count += 1
    assert count > 20
    assert state(vltava.start()) == before

    assert "Kafka's files are deleted" in import_kafka(node, "--finalize")
    assert not any((directory / ORIGINALS).exists() for directory in directories(node))
    doctor.wait_cleared(vltava, "keeps Kafka's files")
    vltava.stop()
    assert "no directory of this node keeps" in import_kafka(node, "--revert", 1)
    assert state(vltava.start()) == before


@pytest.mark.long
def test_the_most_recent_metadata_wins_and_a_lost_voter_is_the_operators_choice(new_kafka, take_over):
    kafka = new_kafka(brokers=3).start()
    create_topic(kafka, "orders")
    produce(kafka, "orders", [{"value": b"early"}])
    behind, *others = kafka.brokers
    behind.stop()
    bootstrap = ",".join(node.address for node in others)
    run_vltava("topics", "create", "late", "--partitions", "1", "--replication-factor", "2", "-b", bootstrap)
    for topic in ["orders", "late"]:
        produce(bootstrap, topic, [{"value": b"late"}])
    kafka.destroy()
    originals, vltava = checksums(kafka), take_over(kafka)
    for node in vltava.brokers[:2]:
        node.start()
    for node in vltava.brokers[:2]:
        wait_for("the wait", lambda node=node: "node 3 has not reported" in node.log_text())
    vltava.destroy()
    assert checksums(kafka) == originals

    vltava = take_over(kafka, vltava_import_lost_nodes="3")
    del vltava.brokers[2]
    vltava.start()
    # Kafka's checkpoint may have an old high watermark, which stays until the follower is in sync.
    for topic, expected in [("orders", [b"early", b"late"]), ("late", [b"late"])]:
        assert [it.value() for it in consume(vltava, topic, len(expected))] == expected
    assert "paused" in run(vltava, "balancer status").stdout
    assert "vltava.log.cleanup.paused.until.ms" in run(vltava, "configs describe broker default").stdout


@pytest.mark.long
def test_a_member_of_a_consumer_protocol_group_goes_on(new_kafka, take_over):
    kafka = new_kafka().start()
    create_topic(kafka, "orders")
    settings = {"group.id": "readers", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    with closing(Consumer({"bootstrap.servers": kafka.bootstrap, **settings})) as member:
        assignments = []
        member.subscribe(["orders"], on_assign=lambda _, partitions: assignments.extend(partitions))

        def passes(cluster, value):
            produce(cluster, "orders", [{"value": value}])
            record = wait_for("a record", lambda: (it := member.poll(1)) and not it.error() and it, TIMEOUT)
            member.commit(record, asynchronous=False)
            return record.value() == value

        assert passes(kafka, b"before")
        kafka.destroy()
        assert passes(take_over(kafka).start(), b"after") and len(assignments) == 1


@pytest.mark.long
def test_a_stale_replica_that_starts_first_wins_no_unclean_election(new_kafka, take_over):
    kafka = new_kafka(brokers=2, separate_controller=True).start()
    run(kafka, "topics create orders --partitions 1 --replication-factor 2")
    run(kafka, "configs set topic orders unclean.leader.election.enable=true")
    kafka.wait_in_sync("orders")
    kafka.brokers[1].stop()
    produce(kafka.brokers[0].address, "orders", [{"value": b"late"}])
    for node in [kafka.brokers[0], *kafka.controllers]:
        node.stop()
    # The comparison would wait for the paused broker.
    vltava = take_over(kafka, vltava_import_leave_behind="replica-differences")
    (current, stale), (controller,) = vltava.brokers, vltava.controllers
    current.start()
    controller.start()
    # The log names the lowest id that is missing.
    wait_for("its report", lambda: "node 2 has not reported" in controller.log_text())
    current.pause()
    stale.start()
    wait_for("the stale broker", lambda: "ready for clients" in stale.log_text())
    time.sleep(2)
    current.resume()
    assert values(vltava.start(), "orders") == [(0, None, b"late")]


@pytest.mark.long
def test_only_a_node_that_logs_in_can_report_to_the_voters(new_kafka, take_over):
    kafka = new_kafka(separate_controller=True).start()
    create_topic(kafka, "orders")
    produce(kafka, "orders", [{"value": b"x"}])
    kafka.destroy()

    def secured(password):
        login = f'{MODULES}.plain.PlainLoginModule required username="node" password="{password}" user_node="right";'
        return take_over(kafka, listener_security_protocol_map="PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
                         sasl_enabled_mechanisms="PLAIN", sasl_mechanism_controller_protocol="PLAIN",
                         listener_name_controller_plain_sasl_jaas_config=login)

    vltava, originals = secured("right"), checksums(kafka)
    (controller,) = vltava.controllers
    controller.start()
    for (stranger,) in [secured("wrong").brokers, take_over(kafka).brokers]:
        refused = controller.log_text().count("refused")
        stranger.start()
        wait_for("the refusal", lambda refused=refused: controller.log_text().count("refused") > refused)
        stranger.kill()
    assert "node 1 has not reported" in controller.log_text() and checksums(kafka) == originals
    assert values(vltava.start(), "orders") == [(0, None, b"x")]


@pytest.mark.long
@pytest.mark.parametrize("end", ["stopped", "killed"])
def test_share_groups_go_on_although_a_replica_is_stale_and_a_broker_restarts(new_kafka, take_over, end):
    kafka = new_kafka(brokers=3, separate_controller=True, share_coordinator_state_topic_num_partitions="3").start()
    jobs = ShareGroup(kafka, replicas=[2, 3])
    jobs.produce(*[b"job"] * 6)
    jobs.drain(kafka, dict.fromkeys(range(6), 1), released=range(1, 6))
    kafka.wait_in_sync("__consumer_offsets")
    kafka.brokers[0].stop()
    jobs.heartbeat()
    jobs.member().process(RELEASE, ACCEPT, REJECT, RELEASE, ACCEPT).close()
    jobs.heartbeat(-1)
    jobs.produce(b"new")
    for node in [*kafka.brokers[1:], *kafka.controllers]:
        node.kill() if end == "killed" else node.stop()
    originals, vltava = checksums(kafka), take_over(kafka)

    # Each broker is killed after the quorum has formed, and before it links its logs.
    rename = "rename,renameat,renameat2"
    trace = ["strace", "-f", "-o", os.devnull, f"-einject={rename}:signal=KILL", f"-etrace={rename}"]
    vltava.controllers[0].start()
    with ExitStack() as stack:
        killed = []
        for node in vltava.brokers:
            overrides = [f"--override={name}={value}" for name, value in node.settings.items()]
            command = [*trace, "-P", directories(node)[0] / f"{ORIGINALS}-moving", binary(), "serve", *overrides]
            process = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL, start_new_session=True))
            stack.callback(lambda it=process: it.poll() is None and os.killpg(it.pid, signal.SIGKILL))
            killed.append(process)
        assert [process.wait(TIMEOUT) for process in killed] == [-signal.SIGKILL] * 3

    vltava.start().wait_in_sync("jobs", "__consumer_offsets")
    jobs.drain(vltava, {1: 3, 4: 3, 6: 1})
    assert not vltava.topic("__share_group_state")
    findings = [it for it in doctor.findings(vltava.bootstrap) if it.startswith(("warn", "crit"))]
    assert [it for it in findings if not re.search("keeps Kafka's files|nearly full|is the only voter", it)] == []
    # A broker that outlives its controller reports a lost quorum.
    for node in [*vltava.brokers, *vltava.controllers]:
        node.stop()
    for node in vltava.nodes:
        assert not re.findall(".*(?:ERROR|set aside|corrupt(?!=0)).*", node.log_text())
        import_kafka(node, "--revert")
    assert checksums(kafka) == originals


@pytest.mark.long
def test_the_progress_of_share_groups_is_left_behind_only_on_request(new_kafka, take_over, tmp_path):
    kafka = new_kafka(share_coordinator_state_topic_num_partitions="1").start()
    create_topic(kafka, "jobs")
    with closing(ShareConsumer({"bootstrap.servers": kafka.bootstrap, "group.id": "workers"})) as worker:
        worker.subscribe(["jobs"])
        wait_for("a job", lambda: produce(kafka, "jobs", [{"value": b"job"}]) and len(worker.poll(1)), TIMEOUT)
    jobs = values(kafka, "jobs")
    kafka.stop()
    (kafka.brokers[0].data / "__share_group_state-0").rename(tmp_path / "lost")
    originals = checksums(kafka)
    said = refusal(take_over(kafka).brokers[0])
    assert "no broker has the log of __share_group_state-0" in said and "add queues" in said
    assert checksums(kafka) == originals
    (tmp_path / "lost").rename(kafka.brokers[0].data / "__share_group_state-0")
    vltava = take_over(kafka, vltava_import_leave_behind="queues").start()
    assert "jobs" not in run(vltava, "queues describe workers").stdout
    assert "leaves behind the progress of share groups" in vltava.brokers[0].log_text()
    assert values(vltava, "jobs") == jobs and not vltava.topic("__share_group_state")
    context = {"topic": "jobs", "partition": "0", "offset": "0", "group": "workers"}
    create_topic(vltava, "dlq.workers")
    produce(vltava, "dlq.workers", [{"value": None, "headers": {f"__dlq.errors.{k}": v for k, v in context.items()}}])
    redrive = "queues redrive workers --dead-letter-topic dlq.workers --allow-topic jobs"
    assert "with only an offset" in run_vltava(*redrive.split(), "-b", vltava.bootstrap, code=1).stderr
    run(vltava, "configs set group workers vltava.redrive.trust.offsets=true")
    run(vltava, redrive)
    assert len(values(vltava, "jobs")) == len(jobs) + 1


@pytest.mark.long
def test_gaps_of_a_topic_that_is_no_longer_compacted_are_the_operators_choice(new_kafka, take_over):
    kafka = new_kafka().start()
    create_topic(kafka, "table", segment_bytes=str(1 << 20))
    # Each segment ends with a record that the next one overwrites.
    pairs = [[{"key": b"%d" % step, "value": b"x" * 700_000}, {"key": b"again", "value": b"y"}] for step in range(4)]
    produce(kafka, "table", [record for pair in pairs for record in pair], batch_num_messages=1)
    run(kafka, "configs set topic table cleanup.policy=compact --allow-destructive")
    wait_for("compaction", lambda: len(values(kafka, "table")) <= 6, TIMEOUT, 0.5)
    run(kafka, "configs set topic table cleanup.policy=delete --allow-destructive")
    before = values(kafka, "table")
    kafka.stop()
    # As on a replica that has copied the log since.
    (kafka.brokers[0].data / "cleaner-offset-checkpoint").write_text("0\n0\n")
    originals = checksums(kafka)
    assert re.search("table-0 lacks offsets .* add missing-records", refusal(take_over(kafka).brokers[0]))
    assert checksums(kafka) == originals
    vltava = take_over(kafka, vltava_import_leave_behind="missing-records").start()
    assert values(vltava, "table") == before
    vltava.stop()
    run_vltava("log", "verify", vltava.brokers[0].settings["log.dirs"])


@pytest.mark.long
@pytest.mark.parametrize("end", ["stopped", "killed"])
def test_a_replica_that_has_lost_a_segment_does_not_take_it_from_the_others(new_kafka, take_over, end):
    kafka, topics = new_kafka(brokers=2, separate_controller=True).start(), ["orders", "table"]
    for topic, policy in zip(topics, ["delete", "compact"], strict=True):
        run_vltava("kafka-topics", "--bootstrap-server", kafka.bootstrap, "--create", "--topic", topic,
                   "--replica-assignment", "1:2", "--config", f"cleanup.policy={policy}",
                   "--config", f"segment.bytes={1 << 20}", "--config", "min.compaction.lag.ms=3600000")
        produce(kafka, topic, [{"key": b"%d" % step, "value": b"x" * 700_000} for step in range(4)])
    before = [values(kafka, topic) for topic in topics]
    for node in [*reversed(kafka.brokers), *kafka.controllers] if end == "stopped" else []:
        node.stop()
    kafka.destroy()

    def lose(topic, offset):
        files = list((kafka.brokers[0].data / f"{topic}-0").glob(f"{offset:020}.*"))
        return [(path.rename(path.with_suffix(f"{path.suffix}-lost")), path) for path in files]

    lost = lose("table", 1)
    assert "table-0 lacks offsets 1 to 1" in import_kafka(take_over(kafka).brokers[0], "--dry-run")
    for hidden, path in lost:
        if path.suffix != ".log":
            hidden.rename(path)
    assert "table-0 lacks offsets 1 to 1" in refusal(take_over(kafka).brokers[0])
    (hidden, path), = (it for it in lost if it[1].suffix == ".log")
    hidden.rename(path)
    for topic in topics:
        lose(topic, 0)
    if end == "stopped":
        assert "orders-0 lacks offsets 0 to 0" in refusal(take_over(kafka).brokers[0])
    vltava = take_over(kafka, vltava_import_leave_behind="missing-records" if end == "stopped" else "").start()
    vltava.wait_in_sync(*topics)
    assert [values(vltava, topic) for topic in topics] == before
    assert "orders-0 lacks offsets 0 to 0" in vltava.brokers[0].log_text()


@pytest.mark.long
@pytest.mark.parametrize("separate_controller", [True, False])
def test_a_segment_that_is_lost_from_a_cleaned_log_is_told_from_compaction(new_kafka, take_over, separate_controller):
    kafka = new_kafka(brokers=2, separate_controller=separate_controller).start()
    run_vltava("kafka-topics", "--bootstrap-server", kafka.bootstrap, "--create", "--topic", "table",
               "--replica-assignment", "1:2", "--config", f"segment.bytes={1 << 20}")
    # Each segment ends with a record that the next one overwrites.
    pairs = [[{"key": b"%d" % step, "value": b"x" * 700_000}, {"key": b"again", "value": b"y"}] for step in range(6)]
    produce(kafka, "table", [record for pair in pairs for record in pair], batch_num_messages=1)
    intact, damaged = (node.data / "table-0" for node in reversed(kafka.brokers))
    uncleaned = shutil.copytree(intact, kafka.brokers[1].data.with_name("uncleaned"))
    run(kafka, "configs set topic table cleanup.policy=compact --allow-destructive")
    checkpoint = kafka.brokers[0].data / "cleaner-offset-checkpoint"
    wait_for("compaction", lambda: "table 0 10" in checkpoint.read_text(), TIMEOUT, 0.5)
    before = values(kafka, "table")
    kafka.destroy()
    shutil.rmtree(intact)
    uncleaned.rename(intact)
    files = list(damaged.glob(f"{4:020}.*"))
    for path in files:
        path.rename(f"{path}-lost")

    originals, vltava = checksums(kafka), take_over(kafka)
    nodes = [*vltava.controllers, *vltava.brokers]
    for node in nodes:
        node.start()
    cause = "table-0. Broker 1 lacks the record at offset 4, which broker 2 has"
    wait_for("the refusal", lambda: any(cause in node.log_text() for node in nodes), TIMEOUT)
    vltava.destroy()
    assert checksums(kafka) == originals
    if separate_controller:
        shutil.rmtree(damaged)
        shutil.copytree(intact, damaged)
    else:
        for path in files:
            Path(f"{path}-lost").rename(path)
    vltava = take_over(kafka).start()
    # Kafka's checkpoint calls the copy compacted.
    wait_for("compaction", lambda: set(values(vltava, "table")) <= set(before), TIMEOUT, 0.5)
    assert {key: value for _, key, value in values(vltava, "table")} == {key: value for _, key, value in before}


@pytest.mark.long
@pytest.mark.parametrize("end", ["stopped", "killed"])
def test_a_gap_inside_a_segment_is_refused_if_another_replica_has_its_records(new_kafka, take_over, end):
    kafka, topics = new_kafka(brokers=2, separate_controller=True).start(), ["orders", "table"]
    for topic, policy in zip(topics, ["delete", "compact"], strict=True):
        run_vltava("kafka-topics", "--bootstrap-server", kafka.bootstrap, "--create", "--topic", topic,
                   "--replica-assignment", "1:2", "--config", f"cleanup.policy={policy}")
        produce(kafka, topic, [{"key": b"%d" % step, "value": b"x"} for step in range(5)], batch_num_messages=1)
    before = [values(kafka, topic) for topic in topics]
    for node in [*reversed(kafka.brokers), *kafka.controllers] if end == "stopped" else []:
        node.stop()
    kafka.destroy()
    # As a follower stores the log of a leader that has lost a segment, and as the cleaner merges its neighbours.
    segments = [kafka.brokers[0].data / f"{topic}-0" / f"{0:020}.log" for topic in topics]
    for path in segments:
        contents = path.read_bytes()
        path.write_bytes(contents[:len(contents) // 5 * 2] + contents[len(contents) // 5 * 3:])

    originals, vltava = checksums(kafka), take_over(kafka)
    for node in vltava.brokers:
        node.start()
    said = refusal(vltava.controllers[0])
    assert "orders-0. Broker 1 has fewer bytes from offset 0 to 4 than broker 2" in said
    assert "table-0. Broker 1 lacks the record at offset 2, which broker 2 has" in said
    vltava.destroy()
    assert checksums(kafka) == originals

    # Without another replica, the records after the gap are all that is left.
    vltava = take_over(kafka, vltava_import_lost_nodes="2")
    del vltava.brokers[1]
    vltava.start()
    assert [values(vltava, topic) for topic in topics] == [records[:2] + records[3:] for records in before]


@pytest.mark.long
def test_an_unfinished_reassignment_is_refused_until_kafka_cancels_it(new_kafka, take_over, tmp_path):
    kafka = new_kafka(brokers=2, separate_controller=True).start()
    tool = ["--bootstrap-server", kafka.brokers[0].address]
    run_vltava("kafka-topics", *tool, "--create", "--topic", "orders", "--replica-assignment", "1")
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}))
    tool += ["--reassignment-json-file", plan]
    # The throttle keeps the new replica out of the ISR.
    produce(kafka, "orders", [{"value": b"x" * 900_000}] * 8)
    run_vltava("kafka-reassign-partitions", *tool, "--execute", "--throttle", "1")
    kafka.brokers[1].stop()
    running = [kafka.brokers[0], *kafka.controllers]
    for node in running:
        node.stop()
    originals, vltava = checksums(kafka), take_over(kafka)
    assert "Refused: orders-0 is being reassigned" in import_kafka(vltava.controllers[0], "--dry-run", 1)
    for node in vltava.brokers:
        node.start()
    assert "orders-0 is being reassigned" in refusal(vltava.controllers[0])
    vltava.destroy()
    assert checksums(kafka) == originals
    for node in running:
        node.start()
    cancel = ["kafka-reassign-partitions", *tool, "--cancel", "--preserve-throttles"]
    wait_for("Kafka", lambda: run_vltava(*cancel, code=None).returncode == 0, 120)
    for node in running:
        node.stop()
    assert len(values(take_over(kafka).start(), "orders")) == 8


@pytest.mark.long
def test_what_cannot_be_imported_is_refused_without_a_change(new_kafka, take_over, tmp_path):
    kafka = new_kafka("3.9.0")
    spread(kafka)
    create_topic(kafka.start(), "orders", segment_bytes="1000", message_downconversion_enable="false")
    produce(kafka, "orders", [{"value": b"x"}])
    kafka.stop()
    vltava = take_over(kafka)
    (node,) = vltava.brokers
    first, second, metadata = directories(node)
    (log,) = [directory / "orders-0" for directory in (first, second) if (directory / "orders-0").exists()]
    segment, metadata_log = log / f"{0:020}.log", metadata / "__cluster_metadata-0" / f"{0:020}.log"

    def change(path, position, byte):
        contents = bytearray(path.read_bytes())
        contents[position] = byte
        path.write_bytes(contents)

    cases = {
        "format 0 or 1": lambda: change(segment, 16, 1),
        "interrupted compaction": (log / f"{0:020}.log.swap").touch,
        "unfinished move": (first / f"orders-0.{7:032x}-future").mkdir,
        "no topic id": (log / "partition.metadata").unlink,
        "cluster.id is missing": lambda: (first / "meta.properties").write_text("#\nversion=1\nnode.id=1\n"),
        "not among log.dirs": lambda: shutil.rmtree(second),
        "metadata log is damaged": lambda: change(metadata_log, 70, 255),
    }
    backup = shutil.copytree(node.directory.parent, tmp_path / "backup")
    for expected, damage in cases.items():
        damage()
        originals = checksums(kafka)
        assert expected in refusal(node) and expected in import_kafka(node, "--dry-run", 1)
        assert checksums(kafka) == originals and not list(node.directory.parent.glob("*/vltava-*"))
        for directory in directories(node):
            with suppress(FileNotFoundError):
                shutil.rmtree(directory)
            shutil.copytree(backup / directory.name, directory)
    secured = take_over(kafka, listener_security_protocol_map="PLAINTEXT:SSL,CONTROLLER:PLAINTEXT")
    assert "Refused: listener PLAINTEXT (SSL)" in import_kafka(secured.brokers[0], "--dry-run", 1)
    assert "segment.bytes of topic orders is raised" in import_kafka(node, "--dry-run")
    assert values(vltava.start(), "orders") == [(0, None, b"x")]
    vltava.stop()
    second.rename(tmp_path / "unmounted")
    assert "is empty; nothing was changed" in import_kafka(node, "--revert", 1)
