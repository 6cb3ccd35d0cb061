"""Acknowledged records and committed transactions survive power cuts on real file systems."""

import random
import signal
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from harness import wire
from harness.history import EAGER, RunningProducer, check, read_all
from harness.log_files import assert_replicas_identical
from harness.processes import Cluster, replicated_on, wait_for
from harness.slow_disk import SlowDisks, has_commits_in_both_journal_files
from harness.startup import command
from power.disk import FILE_SYSTEMS, Disk, is_available, tool_for

PARTITIONS = 6
#: Small appends go through the journal, and large ones flush their segment.
VALUE_SIZES = [100, 100, 100, 10_000, 600_000]


class PoweredCluster(Cluster):
    """Each broker has its own disk, and with `has_journal_disk` a second one."""

    def __init__(self, directory, brokers, file_system, stack, has_journal_disk):
        super().__init__(directory, brokers, log_cleaner_backoff_ms="200", log_roll_ms="1000",
                         offsets_topic_num_partitions="1", transaction_state_log_num_partitions="1",
                         **replicated_on(brokers))
        self.disks = {}
        for broker in self.brokers:
            paths = [broker.data]
            if has_journal_disk:
                paths.append(broker.directory / "second" / "journals")
                broker.settings["vltava.journal.dir"] = str(paths[1])
            self.disks[broker] = [stack.enter_context(closing(Disk(path, file_system))) for path in paths]
        self.client = {"bootstrap.servers": self.bootstrap, "log_level": 0, **EAGER}
        stack.callback(self.destroy)

    def power_cycle(self, brokers):
        # A machine without power cannot react to the errors of its disk.
        for broker in brokers:
            broker.signal(signal.SIGSTOP)
        disks = [disk for broker in brokers for disk in self.disks[broker]]
        for disk in disks:
            disk.cut_power()
        for broker in brokers:
            broker.kill()
        for disk in disks:
            disk.restore_power()
        self.start()

    def create(self, topic, *configs):
        options = [f"--config={config}" for config in configs]
        command(self.broker(1), "topics", "create", topic, f"--partitions={PARTITIONS}", *options)
        self.wait_in_sync(topic)


@pytest.fixture(params=FILE_SYSTEMS)
def start(request, tmp_path):
    name = request.param
    assert is_available(name), f"needs {tool_for(name)} and the loaded kernel module, or TEST_WITHOUT={name}"
    with ExitStack() as stack:
        def start(brokers, sync_ms=0, has_journal_disk=False):
            cluster = PoweredCluster(tmp_path, brokers, name, stack, has_journal_disk)
            if sync_ms:
                disks = SlowDisks(tmp_path, cluster.brokers)
                for broker in cluster.brokers:
                    disks.delay(broker.node_id, sync_ms)
            return cluster.start()

        yield start


class Transactions:
    """Writes transactions with unique keys, so that compaction must keep every committed record."""

    def __init__(self, cluster):
        self.cluster, self.committed = cluster, {}
        self.restart()

    def restart(self):
        """Aborts the open transaction, if there is one."""
        self.producer = Producer({**self.cluster.client, "transactional.id": "writer"})
        self.producer.init_transactions(120)

    def begin(self, topic):
        records = {random.randbytes(16): random.randbytes(size) for size in random.sample(VALUE_SIZES, 2)}
        self.producer.list_topics(topic, 60)
        self.producer.begin_transaction()
        for key, value in records.items():
            self.producer.produce(topic, value, key)
        assert self.producer.flush(60) == 0
        return records

    def commit(self, topic):
        self.committed |= self.begin(topic)
        self.producer.commit_transaction(60)

    def assert_only_committed_records(self, topics):
        settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                    "fetch.wait.max.ms": 50}
        unread, found = {(topic, index) for topic in topics for index in range(PARTITIONS)}, []
        with closing(Consumer(self.cluster.client | settings)) as consumer:
            consumer.assign([TopicPartition(*partition, 0) for partition in unread])
            while unread:
                record = consumer.poll(60)
                assert record is not None, f"{unread} cannot be read"
                if record.error():
                    assert record.error().code() == KafkaError._PARTITION_EOF
                    unread.discard((record.topic(), record.partition()))
                else:
                    found.append((record.key(), record.value()))
        assert sorted(key for key, _ in found) == sorted(self.committed)
        assert not [key for key, value in found if value != self.committed[key]]


@pytest.mark.long(except_ids=["ext4-one-disk-single"])
@pytest.mark.parametrize("brokers, victims", [(1, 1), (3, 1), (3, 3)], ids=["single", "one-of-three", "all-three"])
@pytest.mark.parametrize("has_journal_disk", [False, True], ids=["one-disk", "journal-disk"])
def test_nothing_acknowledged_is_lost(start, request, brokers, victims, has_journal_disk):
    cluster = start(brokers, has_journal_disk=has_journal_disk)
    cluster.create("events")
    producer = RunningProducer(cluster.bootstrap, "events", per_second=500, log_level=0).start()
    request.addfinalizer(producer.stopping.set)
    transactions, tables = Transactions(cluster), []
    for cut in range(request.config.getoption("--cuts")):
        # A new topic has directories and files that the file system has not yet written back.
        tables.append(f"table-{cut}")
        cluster.create(tables[-1], "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")
        for _ in range(random.randint(5, 60)):
            transactions.commit(random.choice(tables[-2:]))
        transactions.begin(tables[-1])
        before = len(producer.acknowledged)
        wait_for("writes", lambda before=before: len(producer.acknowledged) > before)
        cluster.power_cycle(random.sample(cluster.brokers, victims))
        cluster.wait_in_sync("events", *tables)
        transactions.restart()
        transactions.assert_only_committed_records(tables)
    producer.stop()
    print(check(producer, read_all(cluster.bootstrap, "events", PARTITIONS), []))
    print(f"{len(transactions.committed)} records in committed transactions, {len(tables)} power cuts")
    cluster.wait_in_sync("events")
    cluster.stop()
    assert_replicas_identical(cluster, "events", PARTITIONS)


@pytest.mark.long
def test_early_commits_are_durable(start, request):
    cluster = start(1, sync_ms=3)
    cluster.create("events", "segment.ms=3600000")
    producer = RunningProducer(cluster.bootstrap, "events", per_second=800, log_level=0, **{"linger.ms": 0}).start()
    request.addfinalizer(producer.stopping.set)
    for _ in range(request.config.getoption("--cuts")):
        enough = len(producer.acknowledged) + random.randint(200, 1000)
        wait_for("writes", lambda enough=enough: len(producer.acknowledged) > enough)
        wait_for("early commits", lambda: has_commits_in_both_journal_files(cluster.broker(1)))
        cluster.power_cycle(cluster.brokers)
        cluster.wait_in_sync("events")
    producer.stop()
    print(check(producer, read_all(cluster.bootstrap, "events", PARTITIONS), []))


@pytest.mark.long
@pytest.mark.parametrize("event", ["creation", "stop", "recovery"])
def test_logs_that_are_synced_together_survive(start, event):
    cluster, partitions = start(1), range(120)
    broker = cluster.broker(1)

    def append(connection, index):
        """The metadata names a leader before its log is open."""
        def attempt():
            error, offset = wire.produce(connection, "wide", index, wire.record_batch([b"record"]))
            return error != "NOT_LEADER_OR_FOLLOWER" and (error, offset)

        return wait_for(f"the log of wide-{index}", attempt)

    def append_to_all():
        cluster.wait_in_sync("wide")
        with broker.connect() as connection:
            return {append(connection, index) for index in partitions}

    # After a process crash, recovery must also sync what was only in the page cache.
    durability = "page-cache" if event == "recovery" else "flush"
    command(broker, "topics", "create", "wide", f"--partitions={len(partitions)}",
            f"--config=vltava.durability={durability}", "--config=segment.ms=3600000")
    assert append_to_all() == {("NONE", 0)}
    if event == "stop":
        broker.stop()
    elif event == "recovery":
        broker.kill()
        cluster.start()
    cluster.power_cycle(cluster.brokers)
    assert append_to_all() == {("NONE", 1)}


@pytest.mark.long(except_ids=["ext4"])
def test_a_cut_loses_records_that_were_not_flushed(start):
    """Shows that the cuts are real: `page-cache` mode loses nothing when only the process is killed."""
    cluster = start(1)
    cluster.create("events", "vltava.durability=page-cache", "segment.ms=3600000")
    producer = RunningProducer(cluster.bootstrap, "events", log_level=0).start()
    wait_for("writes", lambda: len(producer.acknowledged) > 1000)
    producer.stop()
    cluster.power_cycle(cluster.brokers)
    cluster.wait_in_sync("events")
    with pytest.raises(AssertionError, match="acknowledged records are lost"):
        check(producer, read_all(cluster.bootstrap, "events", PARTITIONS), [])
