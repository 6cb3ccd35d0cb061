"""A migration between three brokers and three brokers, while clients write and a leader is killed on each side."""

import json
import random
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException
from mirroring import TIMEOUT, create, producer, read, run, status, write
from sources import jars

from harness.kafka import KafkaCluster, java_command
from harness.processes import REPLICATED, wait_for

PARTITIONS = 3
CONSUMED = ["orders", "payments"]
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "3000", "min.cleanable.dirty.ratio": "0.01"}


class Load:
    """An idempotent producer of `orders`, and a transactional one of `payments` and the compacted `balances`."""

    def __init__(self, cluster):
        self.cluster, self.done, self.acknowledged, self.commits = cluster, threading.Event(), {}, 0
        self.pool = ThreadPoolExecutor()
        self.writers = [self.pool.submit(self.order), self.pool.submit(self.pay)]

    def order(self):
        def delivered(error, record):
            assert error is None, error
            self.acknowledged[record.partition(), record.offset()] = record.value()

        client = producer(self.cluster)
        while not self.done.wait(0.05):
            for number in range(30):
                client.produce("orders", random.randbytes(20) * 10, None, number % PARTITIONS, on_delivery=delivered)
            client.poll(0)
        assert client.flush(TIMEOUT) == 0

    def pay(self):
        client, draw = producer(self.cluster, "payer"), random.Random(1)
        while not self.done.wait(0.05):
            try:
                client.begin_transaction()
                for topic in ["payments", "balances"] * 10:
                    client.produce(topic, draw.randbytes(draw.randrange(5)) or None, str(draw.randrange(50)))
                client.flush(TIMEOUT)
                if draw.randrange(4):
                    client.commit_transaction(TIMEOUT)
                    self.commits += 1
                else:
                    client.abort_transaction(TIMEOUT)
            except KafkaException:
                client = producer(self.cluster, "payer")

    def advance(self, target=None):
        """Waits for more writes, and until the target has copied some of them."""
        orders, commits = len(self.acknowledged) + 2000, self.commits + 10
        wait_for("more writes", lambda: len(self.acknowledged) >= orders and self.commits >= commits, TIMEOUT)
        if target:
            wait_for("their copies", lambda: (status(target, "orders").get("end_offset") or 0) > orders / PARTITIONS,
                     TIMEOUT, 0.5)

    def close(self):
        self.done.set()
        self.pool.shutdown()
        for writer in self.writers:
            writer.result()


def read_all(cluster, topic, isolation="read_committed"):
    return {(index, offset): record for index in range(PARTITIONS)
            for offset, record in read(cluster, topic, isolation, index).items()}


def latest(records):
    return {record[1]: (place, record) for place, record in records.items()}


def java_group(cluster, count):
    command = java_command(str(Path(__file__).with_name("GroupReader.java")), cluster.bootstrap, str(count), *CONSUMED)
    lines = subprocess.check_output(command, text=True, timeout=2 * TIMEOUT).splitlines()
    return [(topic, int(partition), int(offset)) for topic, partition, offset in map(str.split, lines)]


def librdkafka_group(cluster, count):
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "librdkafka", "auto.offset.reset": "earliest",
                "enable.auto.commit": False, "max.partition.fetch.bytes": 4096}
    with closing(Consumer(settings)) as client:
        client.subscribe(CONSUMED)
        records = client.consume(count, TIMEOUT)
        client.commit(asynchronous=False)
    assert not any(record.error() for record in records)
    return [(record.topic(), record.partition(), record.offset()) for record in records]


@pytest.mark.long
@pytest.mark.parametrize("release", ["4.4", "3.9"])
def test_nothing_is_lost_moved_or_repeated(start, release):
    kafka = start(KafkaCluster, 3, jars=jars(release), log_cleaner_backoff_ms="1000", **REPLICATED)
    vltava = start(brokers=3, log_cleaner_backoff_ms="1000", **REPLICATED)
    for topic, configs in [("orders", {}), ("payments", {}), ("balances", COMPACTED)]:
        create(kafka, topic, PARTITIONS, configs)
    with closing(Load(kafka)) as load:
        load.advance()
        wait_for("compaction", lambda: any(kafka.leader("balances").data.glob("balances-0/*.deleted")), TIMEOUT)
        run(vltava, f"mirror create m --source {kafka.bootstrap}")
        load.advance(vltava)
        for side in [kafka, vltava]:
            side.leader("orders").kill()
            load.advance(vltava)
            side.start(240)
            side.wait_in_sync("orders", "payments", "balances", timeout=TIMEOUT)
        assert "still receives writes" in run(vltava, "mirror promote m --yes", 1).stderr
        assert {row["result"] for row in json.loads(run(vltava, "mirror verify m").stdout)} == {"equal"}
    # The groups stop far enough into the logs to commit the epoch of Kafka's second leader.
    consumed = {group: group(kafka, len(load.acknowledged) * 9 // 10) for group in [java_group, librdkafka_group]}
    run(vltava, "mirror promote m --yes --quiet-period 1")

    copied = {topic: read_all(vltava, topic) for topic in CONSUMED}
    assert copied == {topic: read_all(kafka, topic) for topic in CONSUMED}
    assert {place: record[2] for place, record in copied["orders"].items()} == load.acknowledged
    with_aborted = read_all(vltava, "payments", "read_uncommitted")
    assert with_aborted == read_all(kafka, "payments", "read_uncommitted")
    assert len(with_aborted) > len(copied["payments"]) >= 10 * load.commits
    ours, theirs = (read_all(side, "balances") for side in (vltava, kafka))
    assert len(theirs) < 10 * load.commits and latest(ours) == latest(theirs)
    assert all(ours[place] == theirs[place] for place in ours.keys() & theirs.keys())

    # Both clusters allocate producer ids in blocks of 1,000 from 0, so some of these had an owner on Kafka.
    end = sum(partition == 0 for partition, _ in copied["orders"])
    assert [write(producer(vltava), "orders", 1) for _ in range(10)] == [[end + number] for number in range(10)]
    with closing(Load(vltava)) as load:
        load.advance()
    everything = [(topic, *place) for topic in CONSUMED for place in read_all(vltava, topic)]
    for group, before in consumed.items():
        assert sorted(before + group(vltava, len(everything) - len(before))) == everything, group.__name__
    print(f"{len(everything)} records, each consumed once by each group")
