"""A tiered topic that remembers what was written to it."""

import itertools
import json
import random
import re
import struct
import subprocess
import time
from base64 import b64decode
from collections.abc import Callable, Mapping
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness import log_files, wire
from harness.commands import vltava
from harness.kafka import java_command
from harness.object_store import FileStore, S3Store
from harness.processes import Broker, Cluster, binary, wait_for

#: Values by partition and offset.
Records = dict[tuple[int, int], bytes]

MIB = 1 << 20
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = range(-1, -7, -1)
TIERED = {"remote.storage.enable": "true", "segment.bytes": MIB, "local.retention.bytes": MIB}


def spawn(cluster: Cluster, line: str) -> subprocess.Popen[str]:
    command = [str(binary()), *line.split(), "-b", cluster.bootstrap]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def rows(cluster: Cluster, line: str) -> list[dict[str, object]]:
    return json.loads(spawn(cluster, f"{line} -o json --timeout 60").communicate()[0])


def findings(cluster: Cluster) -> list[str]:
    return [f"{it['severity']}: {it['problem']}" for it in rows(cluster, "doctor") if it["check"] == "tiered-storage"]


def wait_finding(cluster: Cluster, pattern: str, timeout: float = 60) -> None:
    last: list[str] = []

    def matches() -> object:
        last[:] = findings(cluster)
        return re.fullmatch(pattern, "\n".join(last))

    try:
        wait_for(pattern, matches, timeout, 0.2)
    except AssertionError as error:
        raise AssertionError(f"{error}; the last findings were {last}") from None


def configs(settings: Mapping[str, object]) -> dict[str, str]:
    return {name.replace("_", "."): str(value) for name, value in settings.items()}


def alter(cluster: Cluster, kind: str, name: str, **settings: object) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    entries = [ConfigEntry(*entry, incremental_operation=AlterConfigOpType.SET) for entry in configs(settings).items()]
    resource = ConfigResource(kind, name, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(60)


def set_grace(cluster: Cluster, milliseconds: int) -> None:
    vltava(cluster, "configs", "set", "broker", "default", f"vltava.remote.storage.deletion.grace.ms={milliseconds}",
           "--allow-destructive")


def set_aside(broker: Broker) -> bytes:
    return b"".join(path.read_bytes() for path in broker.data.glob("*-stray/*.log"))


def metric(broker: Broker, name: str, label: str = "") -> float:
    """The sum of the series whose labels contain `label`."""
    series = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", broker.get("/metrics", 30)[1], re.MULTILINE)
    assert series, f"no metric {name}"
    return sum(float(value) for labels, value in series if label in labels)


class Topic:
    """`written` has every acknowledged record."""

    def __init__(self, cluster: Cluster, name: str = "events", partitions: int = 1, **settings: object) -> None:
        self.cluster, self.name, self.partitions = cluster, name, range(partitions)
        self.written: Records = {}
        self.random = random.Random(name)
        self.admin = AdminClient(self.client_settings())
        self.admin.create_topics([NewTopic(name, partitions, config=configs(TIERED | settings))])[name].result(60)
        cluster.wait_in_sync(name)

    def client_settings(self, **settings: object) -> dict[str, object]:
        return {"bootstrap.servers": self.cluster.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500,
                **configs(settings)}

    def producer(self, **settings: object) -> Producer:
        return Producer(self.client_settings(enable_idempotence="true", batch_size=100_000, **settings))

    def alter(self, **settings: object) -> None:
        alter(self.cluster, "topic", self.name, **settings)

    def write(self, count: int, size: int = 10_000, producer: Producer | None = None,
              timestamp: Callable[[int], int] = lambda _: 0, meanwhile: Callable[[], None] = lambda: None) -> Records:
        """Writes `count` records to each partition, and returns them. `meanwhile` runs with records in flight."""
        if producer is None and len(self.cluster.brokers) == 1:
            # Saves the half second that librdkafka waits before it asks for a producer id.
            producer = Producer(self.client_settings(max_in_flight=1, batch_size=100_000))
        producer, results = self.producer() if producer is None else producer, []
        for index, partition in itertools.product(range(count), self.partitions):
            producer.produce(self.name, self.random.randbytes(size), partition=partition, timestamp=timestamp(index),
                             on_delivery=lambda _, record: results.append(record))
        meanwhile()
        assert producer.flush(120) == 0
        assert not [record.error() for record in results if record.error()]
        added = {(record.partition(), record.offset()): record.value() for record in results}
        assert len(added) == len(results) and not added.keys() & self.written.keys(), "an offset was used twice"
        self.written |= added
        return added

    def read(self, offset: int = OFFSET_BEGINNING, **settings: object) -> Records:
        """The records from `offset` to the end of each partition, as librdkafka reads them."""
        consumer = Consumer(self.client_settings(
            group_id="reader", enable_auto_commit="false", enable_partition_eof="true", check_crcs="true",
            auto_offset_reset="error", fetch_wait_max_ms=50, fetch_queue_backoff_ms=10, **settings))
        consumer.assign([TopicPartition(self.name, partition, offset) for partition in self.partitions])
        found: Records = {}
        ended: set[int] = set()
        deadline = time.monotonic() + 90
        try:
            while len(ended) < len(self.partitions):
                assert time.monotonic() < deadline, f"read only {len(found)} records"
                for record in consumer.consume(1000, 0.05):
                    if record.error():
                        assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                        ended.add(record.partition())
                    else:
                        assert (record.partition(), record.offset()) not in found
                        found[record.partition(), record.offset()] = record.value()
        finally:
            consumer.close()
        return found

    def java(self, *count: str) -> Records:
        """The records that Java's client reads or, with a count, writes."""
        command = java_command(str(Path(__file__).with_name("Records.java")), self.cluster.bootstrap, self.name, *count)
        lines = subprocess.check_output(command, timeout=180).splitlines()
        records = {(int(index), int(offset)): b64decode(value) for index, offset, value in map(bytes.split, lines)}
        assert len(records) == len(lines)
        return records

    def assert_readable(self, offset: int = OFFSET_BEGINNING, **settings: object) -> None:
        assert_same(self.read(offset, **settings), {at: value for at, value in self.written.items() if at[1] >= offset})

    def list_offset(self, timestamp: int, partition: int = 0, timeout_ms: int = 30_000) -> tuple[int, ...]:
        """ListOffsets v11: error code, timestamp, offset and leader epoch."""
        body = struct.pack(">ibb", -1, 0, 2) + wire.compact_string(self.name)
        body += struct.pack(">biiqxxix", 2, partition, -1, timestamp, timeout_ms)
        with self.cluster.leader(self.name, partition).connect(60) as connection:
            return struct.unpack(">hqqixxx", connection.call(2, 11, body, flexible=True).data[-25:])

    def offset(self, timestamp: int, partition: int = 0) -> int:
        def found() -> object:
            result = self.list_offset(timestamp, partition)
            return result[0] == 0 and result

        return wait_for(f"the offset of {timestamp}", found, 60)[2]

    def fetch(self, offset: int, timeout: float = 60, max_bytes: int = MIB) -> tuple[int, bytes]:
        """Fetch v6 of partition 0, repeated until it has an error code or records. Returns both."""
        body = struct.pack(">iiiibi", -1, 100, 1, MIB, 0, 1) + wire.string(self.name)
        body += struct.pack(">iiqqi", 1, 0, offset, -1, max_bytes)

        def attempt() -> object:
            with self.cluster.leader(self.name).connect(60) as connection:
                reader = connection.call(1, 6, body)
            reader.take(18 + len(self.name))
            error, size = struct.unpack(">h28xi", reader.take(34))
            return (error or size > 0) and (error, reader.take(max(size, 0)))

        return wait_for("records or an error", attempt, timeout)

    def wait_uploaded(self) -> None:
        lasts = {partition: self.offset(LATEST, partition) - 1 for partition in self.partitions}
        wait_for("uploads", lambda: all(self.offset(LATEST_TIERED, index) >= last for index, last in lasts.items()), 90)

    def wait_offloaded(self, local_bytes: int = 2 * MIB) -> None:
        """Until everything is uploaded, and no running replica holds more than `local_bytes`."""
        self.wait_uploaded()
        replicas = list(itertools.product(self.cluster.running(), self.partitions))
        wait_for("local retention", lambda: all(self.local_bytes(*replica) <= local_bytes for replica in replicas), 60)

    def local_files(self, broker: Broker, partition: int = 0) -> list[Path]:
        return sorted(log_files.partition_directory(broker, self.name, partition).glob("*.log"))

    def local_bytes(self, broker: Broker, partition: int = 0) -> int:
        return sum(file.stat().st_size for file in self.local_files(broker, partition))

    def objects(self, store: S3Store | FileStore, suffix: str = "", partition: int | str = r"\d+") -> list[str]:
        pattern = re.compile(rf"/topics/{self.name}-\d+/{partition}/\d")
        return [key for key in store.objects() if pattern.search(key) and key.endswith(suffix)]

    def directory(self, store: S3Store | FileStore) -> str:
        """The cluster's directory. A broker that lost the race to create it may have left another, with only a marker
        and a claim."""
        (directory,) = {key.split("/")[0] for key in self.objects(store)}
        return directory

    def wait_no_orphans(self, store: S3Store | FileStore) -> None:
        """Until the objects are pairs with adjacent offsets, from the log start offset to the last tiered offset."""
        def is_exact(partition: int) -> object:
            keys = self.objects(store, partition=partition)
            bases, ends = ([offsets_of(key)[side] for key in keys[::2]] for side in (0, 1))
            return (keys and [key.removesuffix(".json") + ".log" for key in keys[::2]] == keys[1::2]
                    and bases[1:] == ends[:-1] and bases[0] <= self.offset(EARLIEST, partition) < ends[0]
                    and ends[-1] == self.offset(LATEST_TIERED, partition) + 1)

        wait_for("the deletion of obsolete objects", lambda: all(map(is_exact, self.partitions)), 60, 0.2)


def offloaded(cluster: Cluster) -> Topic:
    """A topic whose 300 records are only in the store."""
    topic = Topic(cluster, local_retention_bytes=0)
    topic.write(300)
    topic.wait_offloaded(0)
    return topic


def wait_renewed(store: S3Store | FileStore, times: int = 2) -> None:
    def sequence() -> int:
        return max(map(int, re.findall(r"/claims/(\d+)", " ".join(store.objects()))), default=0)

    before = sequence()
    wait_for("new claims", lambda: sequence() >= before + times, 60)


def offsets_of(key: str) -> tuple[int, ...]:
    """The base and end offsets in an object's name."""
    return tuple(map(int, re.findall(r"\d{20}", key)[-2:]))


def assert_same(found: Records, expected: Records) -> None:
    different = sorted(at for at in found.keys() | expected.keys() if found.get(at) != expected.get(at))
    assert not different, f"{len(found)} records for {len(expected)}; {len(different)} differ, first {different[:5]}"
