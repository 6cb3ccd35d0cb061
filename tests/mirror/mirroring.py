"""The command line and librdkafka, on either side of a mirror."""

import json
import shlex
import subprocess
from contextlib import closing
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness.processes import Cluster, binary, wait_for

TIMEOUT = 120
PROMOTE = "mirror promote m --yes --quiet-period 0"


def run(cluster: Cluster, line: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
    command = [str(binary()), *shlex.split(line), "-b", cluster.bootstrap, "--timeout", "60", "-o", "json"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
    assert code in (None, done.returncode), f"{line}: {done.stdout}{done.stderr}"
    return done


def status(cluster: Cluster, topic: str) -> dict[str, Any]:
    """The first partition of a topic in mirror `m`."""
    rows = json.loads(run(cluster, "mirror status m --partitions", None).stdout or "[]")
    return next((row for row in rows if row["topic"] == topic), {})


def wait_status(cluster: Cluster, topic: str, **expected: object) -> None:
    wait_for(f"{topic} has {expected}", lambda: expected.items() <= status(cluster, topic).items(), TIMEOUT, 0.5)


def wait_message(cluster: Cluster, text: str) -> None:
    wait_for(text, lambda: text in run(cluster, "mirror status m", None).stderr, TIMEOUT, 0.5)


def follow(source: Cluster, target: Cluster, options: str = "") -> None:
    """Creates mirror `m`, and waits for its records and group offsets."""
    run(target, f"mirror create m --source {source.bootstrap} {options}")
    run(target, "mirror status m --wait")


def create(cluster: Cluster, topic: str, partitions: int = 1, configs: dict[str, str] | None = None) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(topic, partitions, config=configs or {})])[topic].result(TIMEOUT)
    cluster.wait_in_sync(topic)


def purge(cluster: Cluster, topic: str, offset: int) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for deleted in admin.delete_records([TopicPartition(topic, 0, offset)]).values():
        deleted.result(TIMEOUT)


def commit(cluster: Cluster, group: str, topic: str, offset: int) -> None:
    with closing(consumer(cluster, group)) as client:
        client.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def committed(cluster: Cluster, group: str, topic: str) -> int:
    with closing(consumer(cluster, group)) as client:
        return client.committed([TopicPartition(topic, 0)], TIMEOUT)[0].offset


def producer(cluster: Cluster, transactional_id: str | None = None) -> Producer:
    settings: dict[str, Any] = {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True}
    if transactional_id:
        settings |= {"transactional.id": transactional_id, "transaction.timeout.ms": 600_000}
    client = Producer({**settings, "compression.type": "lz4"})
    if transactional_id:
        client.init_transactions(TIMEOUT)
    return client


def write(client: Producer, topic: str, count: int) -> list[int | str]:
    """Writes to partition 0. Returns each record's offset, or the name of its error."""
    results: list[int | str] = []
    for number in range(count):
        client.produce(topic, b"value %d " % number * 20, b"%d" % (number % 5), 0, headers=[("n", b"%d" % number)],
                       on_delivery=lambda error, record: results.append(error.name() if error else record.offset()))
    assert client.flush(TIMEOUT) == 0
    return results


def consumer(cluster: Cluster, group: str = "reader", isolation: str = "read_committed") -> Consumer:
    return Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "isolation.level": isolation,
                     "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 50})


def drain(client: Consumer) -> dict[int, tuple]:
    """The records of one partition by offset, up to its end."""
    records: dict[int, tuple] = {}
    while True:
        record = client.poll(TIMEOUT)
        assert record is not None
        if error := record.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            client.close()
            return records
        records[record.offset()] = (record.timestamp(), record.key(), record.value(), record.headers())


def read(cluster: Cluster, topic: str, isolation: str = "read_committed", partition: int = 0) -> dict[int, tuple]:
    client = consumer(cluster, isolation=isolation)
    client.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
    return drain(client)
