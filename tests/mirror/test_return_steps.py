"""What `vltava return-to-kafka` refuses, and how it is interrupted, repeated and undone."""

import itertools
import os
import re
import shutil
import signal
import subprocess
from collections import Counter
from pathlib import Path

import pytest
from audit import Client, assert_carried_over, read_state
from histories import SETTINGS, History, prepare
from mirroring import PROMOTE, TIMEOUT, follow, run
from resources import Topic
from share_group import place_topic
from sources import jars
from users import acl

from harness import damage, doctor
from harness.object_store import FileStore
from harness.processes import replicated_on, wait_for
from harness.startup import refusal
from harness.takeover import checksums, directories, import_kafka, successor
from harness.topics import consume, create_topic, produce
from harness.way_back import Command, convert, properties_file, return_to_kafka, returned, undo

TO = ("--to", "4.4")
#: A kill before any other system call leaves the same files as one before the next of these.
FILE_CALLS = "/^(rename|unlink|rmdir|mkdir|link|ftruncate|write|pwrite|fsync|fdatasync)"
RECORDS = [{"value": b"%d" % number} for number in range(10)]


def filled(cluster, **configs):
    create_topic(cluster, "orders", **configs)
    produce(cluster, "orders", RECORDS)
    return cluster


def refused(cluster, pattern, release="4.4"):
    """Stops the cluster. A dry run and every node refuse, and nothing changes. Returns the refusal."""
    cluster.stop()
    before = checksums(cluster)
    found = "".join(return_to_kafka(node, "--to", release, "--dry-run", code=None) for node in cluster.nodes)
    for said in [found, *convert(cluster, release, code=1)]:
        assert re.search(f"^Refused: .*{pattern}", said, re.MULTILINE), said
    assert checksums(cluster) == before
    return re.findall(f"Refused: .*{pattern}.*", found)[0]


def follow_advice(cluster, text, beginning, **placeholders):
    """Runs the command that a refusal quotes."""
    (command,) = re.findall(f"`vltava ({beginning}[^`]*)`", text)
    return run(cluster, " ".join(placeholders.get(word, word) for word in command.split()))


def restart_until_healthy(cluster):
    doctor.wait_cleared(cluster.start())
    cluster.stop()


def test_a_dry_run_changes_nothing_and_an_undo_restores_everything(new_cluster, tmp_path):
    vltava = new_cluster(1, **SETTINGS)
    ports = prepare(vltava)
    history = History(vltava.start(), 0, ports)
    history.go_on(vltava)
    (node,) = vltava.brokers
    assert "Note: this node is running" in return_to_kafka(node, *TO, "--dry-run")
    assert "is running on" in return_to_kafka(node, *TO, code=1)
    before = read_state(vltava)
    vltava.stop()
    originals = checksums(vltava)
    assert re.search(r"Note: .*vltava\.durability", return_to_kafka(node, *TO, "--dry-run"))
    assert checksums(vltava) == originals

    convert(vltava, "4.4", "--output", str(tmp_path / "server.properties"))
    assert "node.id=1\n" in (tmp_path / "server.properties").read_text() and not properties_file(node).exists()
    assert "with --undo on all nodes" in refusal(node)
    undo(vltava)
    assert checksums(vltava) == originals
    assert_carried_over(before, vltava.start())
    history.go_on(vltava)


@pytest.mark.long
def test_no_node_undoes_a_return_once_kafka_has_started_on_any(start):
    vltava = filled(start(brokers=3))
    vltava.stop()
    originals = checksums(vltava)
    convert(vltava)
    first, second, third = vltava.nodes
    # A record in Kafka's metadata log stands for its start.
    segments = [node.data / "__cluster_metadata-0" / f"{0:020}.log" for node in (first, second)]
    for segment in segments:
        segment.write_bytes(b"record")
    before = checksums(vltava)
    for said in [*undo(vltava, code=1), *convert(vltava, code=1)]:
        assert re.search("Kafka has started on nodes 1, 2, .* Start Kafka on every node", said), said
    assert "the return is final" in return_to_kafka(first, "--undo", "--force", code=1)
    assert checksums(vltava) == before

    # Kafka has not started, and the nodes are undone, interrupted and completed.
    for segment in segments:
        segment.unlink()
    return_to_kafka(first, "--undo", "--force")
    (stage,) = second.data.glob("vltava-returned-*")
    stage.rename(second.data / "vltava-return-writing")
    assert properties_file(third).exists()
    undo(vltava)
    assert checksums(vltava) == originals


@pytest.mark.long
def test_the_nodes_name_whom_they_wait_for_and_must_agree_on_the_release(start):
    vltava = filled(start(brokers=2, separate_controller=True))
    vltava.stop()
    originals = checksums(vltava)
    *early, late = vltava.nodes
    commands = [Command(node, *TO) for node in early]
    for command, text in zip(commands, ["nodes 2 have not reported", "the voters' output names"], strict=True):
        wait_for(text, lambda log=command.log_file, text=text: text in log.read_text())
    assert checksums(vltava) == originals
    for command in [*commands, Command(late, "--to", "4.2")]:
        assert re.search("Refused: .*the same --to", command.finish(1))
    assert checksums(vltava) == originals
    convert(vltava)


@pytest.mark.long
def test_an_unclean_stop_is_refused(start):
    vltava = filled(start(brokers=2, separate_controller=True))
    vltava.brokers[1].kill()
    refused(vltava, "broker 2 was not stopped cleanly")
    restart_until_healthy(vltava)
    convert(vltava)


@pytest.mark.long
@pytest.mark.parametrize("lost", ["tail", "directory"])
def test_a_replica_that_has_lost_records_is_refused(start, lost):
    vltava = filled(start(brokers=2, separate_controller=True))
    produce(vltava, "orders", RECORDS)
    # Broker 1 stays the only replica that is known to be complete.
    for node in reversed(vltava.nodes):
        node.stop()
    (segment,) = vltava.brokers[0].data.glob("orders-0/*.log")
    if lost == "tail":
        os.truncate(segment, segment.stat().st_size - 10)
    else:
        damage.remove(segment.parent)
    refused(vltava, "orders-0")
    restart_until_healthy(vltava)
    convert(vltava)
    assert segment.read_bytes() == (vltava.brokers[1].data / "orders-0" / segment.name).read_bytes()


def test_a_missing_log_directory_and_an_unknown_subdirectory_are_refused(new_cluster):
    vltava = new_cluster(1, **SETTINGS)
    prepare(vltava)
    filled(vltava.start()).stop()
    (node,) = vltava.brokers
    first, second = directories(node)
    node.settings["log.dirs"] = str(first)
    refused(vltava, "not among log.dirs")
    node.settings["log.dirs"] = f"{first},{second}"
    (second / "notes").mkdir()
    refused(vltava, "notes")
    (second / "notes").rmdir()
    convert(vltava)


@pytest.mark.long
def test_an_unpromoted_mirror_is_refused(start):
    source, vltava = filled(start()), start()
    follow(source, vltava)
    assert f"`vltava {PROMOTE.partition(' --')[0]}`" in refused(vltava, "mirror m .*orders")
    run(vltava.start(), PROMOTE)
    vltava.stop()
    convert(vltava)


def test_address_blocks_are_refused_for_a_release_that_ignores_them(start):
    vltava = start(**SETTINGS)
    Client(vltava).require("CreateAcls", Creations=[acl("alice", "Read.Topic") | {"Host": "192.0.2.0/24"}])
    refused(vltava, "192.0.2.0/24", "4.3")
    convert(vltava, "4.4")


@pytest.fixture
def store(tmp_path):
    (tmp_path / "bucket").mkdir()
    return FileStore(tmp_path / "bucket")


def tiered(start, store):
    """A cluster whose records are only in the store."""
    timers = ["remote.log.manager.task.interval.ms", "log.retention.check.interval.ms", "log.initial.task.delay.ms"]
    cluster = start(**store.settings, **dict.fromkeys(timers, "200"))
    filled(cluster, remote_storage_enable="true", local_retention_ms="1")
    wait_for("local retention", lambda: not (cluster.brokers[0].data / "orders-0" / f"{0:020}.log").exists(), TIMEOUT)
    return cluster


@pytest.mark.long
def test_records_that_are_only_in_tiered_storage_are_refused(start, store):
    vltava = tiered(start, store)
    said = refused(vltava, "only in tiered storage: orders")
    copy = start()
    follow(vltava.start(), copy)
    run(copy, PROMOTE)
    assert len(consume(copy, "orders")) == len(RECORDS)
    copy.stop()
    convert(copy)
    follow_advice(vltava, said, "configs set", TOPIC="orders")
    vltava.stop()
    convert(vltava)


@pytest.mark.long
def test_an_unfinished_restore_is_refused(start, store):
    old = tiered(start, store)
    wait_for("the topic's document", lambda: any("/topic-" in key for key in store.objects()), TIMEOUT)
    old.destroy()
    (key,) = [key for key in store.objects() if key.endswith(".log")]
    intact = store.get(key)
    store.put(key, intact[:-1])
    vltava = start(**store.settings)
    run(vltava, "restore", 1)
    refused(vltava, "restore of orders is unfinished")
    Client(vltava.start()).require("DeleteTopics", 5, TopicNames=["orders"])
    vltava.stop()
    convert(vltava)


@pytest.mark.long
def test_an_unfinished_reassignment_is_refused(start):
    vltava = start(brokers=2, separate_controller=True)
    place_topic(vltava, "orders", [1])
    vltava.brokers[1].stop()
    client = Client(vltava)
    client.require("AlterPartitionReassignments", Topics=Topic(client, "orders").partition(Replicas=[2]))
    said = refused(vltava, "reassignment of orders-0")
    follow_advice(vltava.start(), said, "balancer")
    wait_for("the move", lambda: "orders" not in follow_advice(vltava, said, "reassign").stdout, TIMEOUT, 0.2)
    vltava.stop()
    convert(vltava)


@pytest.mark.long
def test_an_unfinished_move_between_directories_is_refused(new_cluster):
    vltava = new_cluster(1, **SETTINGS)
    prepare(vltava)
    create_topic(vltava.start(), "orders")
    produce(vltava, "orders", [{"value": b"x" * 900_000}] * 8)
    (node,) = vltava.brokers
    (target,) = [it for it in directories(node) if not (it / "orders-0").exists()]
    throttle = "replica.alter.log.dirs.io.max.bytes.per.second"
    run(vltava, f"configs set broker 1 {throttle}=1")
    move = {"Path": str(target), "Topics": [{"Name": "orders", "Partitions": [0]}]}
    Client(vltava).require("AlterReplicaLogDirs", Dirs=[move])
    wait_for("the copy", lambda: list(target.glob("orders-0.*-future")))
    refused(vltava, "unfinished move")
    run(vltava.start(), f"configs unset broker 1 {throttle}")
    wait_for("the move", (target / "orders-0").exists, TIMEOUT)
    vltava.stop()
    convert(vltava)


@pytest.mark.long
def test_kafka_ends_the_undo_and_the_next_return_needs_a_finalized_import(start, adopt):
    vltava = filled(start(brokers=1, separate_controller=True))
    vltava.stop()
    convert(vltava)
    kafka = adopt(returned(vltava, jars("4.4"))).start()
    produce(kafka, "orders", RECORDS)
    Client(kafka).require("FindCoordinator", 1, Key="any")
    before = read_state(kafka)
    for node in vltava.nodes:
        return_to_kafka(node, "--undo", code=1)
    for node in reversed(kafka.nodes):
        node.stop()
    originals = checksums(kafka)
    for node, said in zip(vltava.nodes, undo(vltava, code=1), strict=True):
        assert "Kafka has started" in said
        assert "vltava.import.kafka=true" in refusal(node)
    convert(vltava, code=1)
    assert checksums(kafka) == originals

    vltava = adopt(successor(kafka)).start()
    assert "`vltava import-kafka --finalize`" in refused(vltava, "import")
    for node in vltava.nodes:
        import_kafka(node, "--finalize")
    convert(vltava)
    assert_carried_over(before, adopt(returned(vltava, jars("4.4"))).start())


class Stopped:
    """A stopped cluster with every kind of state, whose directories can be put back."""

    def __init__(self, cluster, backup):
        self.cluster, self.backup = cluster, backup
        ports = prepare(cluster)
        self.history = History(cluster.start(), 0, ports)
        self.history.go_on(cluster)
        self.state = read_state(cluster)
        cluster.stop()
        self.originals = checksums(cluster)
        self.directories = [directory for node in cluster.nodes for directory in directories(node)]
        for index, directory in enumerate(self.directories):
            subprocess.run(["cp", "-a", directory, backup / str(index)], check=True)

    def put_back(self):
        for index, directory in enumerate(self.directories):
            shutil.rmtree(directory)
            subprocess.run(["cp", "-a", self.backup / str(index), directory], check=True)

    def run(self, victim, options, *strace):
        """Starts the command on every node, and waits for its end on the victim, under strace."""
        others = [Command(node, *options) for node in self.cluster.nodes if node is not victim]
        wrapper = ["strace", "-f", "-y", "-o", str(self.backup / "trace"), *strace]
        command = Command(victim, *options, wrapper=wrapper)
        command.process.wait(TIMEOUT)
        return command.process.returncode, others

    def file_steps(self, victim, options):
        """For each change of a file, the options with which strace kills the command before it."""
        code, others = self.run(victim, options, "--seccomp-bpf", f"-etrace={FILE_CALLS}")
        assert code == 0 and [it.finish() for it in others]
        # strace counts each thread's calls that name the path. Of `rename`, it compares only the first argument.
        counts, steps = Counter(), {}
        for thread, call, arguments in re.findall(r"^(\d+) +(\w+)\((.*)", (self.backup / "trace").read_text(), re.M):
            paths = re.findall(r'(?:\d<|")(/[^">]*)', arguments)
            if paths and any(Path(paths[0]).is_relative_to(directory) for directory in directories(victim)):
                counts.update((thread, call, path) for path in set(paths[:1] if call == "rename" else paths))
                # Any thread may sync a file, so only the first sync has a certain count.
                steps[call, paths[0], 1 if "sync" in call else counts[thread, call, paths[0]]] = None
        return [(f"-P{path}", f"-etrace={call}", f"-einject={call}:signal=KILL:when={n}") for call, path, n in steps]

    def result(self):
        """The files of a return. Those with the time or a new topic id have only a size."""
        found = checksums(self.cluster)
        snapshots = {digest for path, digest in found.items() if path.suffix == ".checkpoint"}
        state_topics = {digest for path, digest in found.items() if path.match("__share_group_state-*/*.metadata")}
        assert len(snapshots) == len(state_topics) == 1
        return {path: digest if digest in self.originals.values() else path.stat().st_size
                for path, digest in found.items()}

    def undo(self):
        undo(self.cluster)
        assert checksums(self.cluster) == self.originals


@pytest.fixture
def stopped(new_cluster, tmp_path):
    (tmp_path / "backup").mkdir()
    # The reserves would make each copy large.
    small = {"vltava.disk.reserve.bytes": "0", "vltava.metadata.reserve.bytes": "0"}
    return Stopped(new_cluster(2, **SETTINGS, **replicated_on(2), **small), tmp_path / "backup")


@pytest.mark.long
@pytest.mark.parametrize("victim", [1, 2])
def test_a_return_that_is_killed_at_any_file_step_is_repeated_or_undone(stopped, adopt, report, victim):
    """The two cases take the remedies in another order. One of the nodes makes the plan."""
    vltava, node = stopped.cluster, stopped.cluster.node(victim)
    notes = "".join(return_to_kafka(it, *TO, "--dry-run") for it in vltava.nodes)
    steps = stopped.file_steps(node, TO)
    expected = stopped.result()
    report(f"{len(steps)} file steps")
    assert len(steps) > 30
    for step, remedy in zip(steps, itertools.cycle(["undo", "repeat", "leave the other waiting"][::3 - 2 * victim])):
        stopped.put_back()
        code, (other,) = stopped.run(node, TO, *step)
        assert code == -signal.SIGKILL, step
        if remedy == "leave the other waiting":
            again = Command(node, *TO)
            assert other.finish() and again.finish(), step
        else:
            other.kill()
            if remedy == "undo":
                stopped.undo()
            convert(vltava)
        assert stopped.result() == expected, (step, remedy)
        if remedy != "undo" and step != steps[-1]:
            stopped.undo()
    kafka = adopt(returned(vltava, jars("4.4"))).start()
    assert_carried_over(stopped.state, kafka, notes)
    stopped.history.go_on(kafka)


@pytest.mark.long
def test_an_undo_that_is_killed_at_any_file_step_is_repeated(stopped, report):
    vltava, node = stopped.cluster, stopped.cluster.node(1)
    convert(vltava)
    expected = stopped.result()
    steps = stopped.file_steps(node, ["--undo"])
    report(f"{len(steps)} file steps")
    assert len(steps) > 30
    for index, step in enumerate(steps):
        convert(vltava)
        code, (other,) = stopped.run(node, ["--undo"], *step)
        assert code == -signal.SIGKILL, step
        if index % 3 == 0:
            again = Command(node, "--undo")
            assert other.finish() and again.finish(), step
            assert checksums(vltava) == stopped.originals, step
            continue
        other.kill()
        if index % 3 == 1:
            convert(vltava)
            assert stopped.result() == expected, step
        stopped.undo()
    assert_carried_over(stopped.state, vltava.start())
    stopped.history.go_on(vltava)
