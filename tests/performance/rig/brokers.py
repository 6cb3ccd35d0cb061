"""The brokers of one system, and their topics."""

import math
import os
import struct
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

from harness import process_logs, wire
from harness.kafka import PRODUCTION_JVM, KafkaCluster
from harness.processes import wait_for

from . import device
from .load import Load
from .markdown import progress
from .systems import KAFKA, new_cluster

CREATE_TOPICS, DELETE_TOPICS, ALTER_REPLICA_LOG_DIRS, INCREMENTAL_ALTER_CONFIGS = 19, 20, 34, 44
TOPIC_RESOURCE, SET = 2, 0

#: A deleted topic must leave the disk before the next load starts. Vltava removes it at a retention check.
PROMPT_DELETION = {"log_segment_delete_delay_ms": "200", "log_retention_check_interval_ms": "1000"}

#: The kernel sizes Kafka's socket buffers, as it does Vltava's. Kafka's defaults are fixed and at most 100 KiB.
AUTOTUNED_SOCKETS = {"socket_send_buffer_bytes": "-1", "socket_receive_buffer_bytes": "-1",
                     "replica_socket_receive_buffer_bytes": "-1"}

LOG_WARNINGS = ("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.showDateTime=true")

#: A compiler thread that ended would take its CPU time out of the compilers' share.
JVM_OPTIONS = (*PRODUCTION_JVM, *LOG_WARNINGS, "-XX:-UseDynamicNumberOfCompilerThreads")


class Brokers:
    """Each wait ends at `deadline`, on the clock of `time.monotonic`, at the latest."""

    def __init__(self, system: str, directory: Path, deadline: float, deletes_topics: bool, size: int = 3,
                 overrides: dict[str, str] | None = None) -> None:
        """`size` is the number of brokers and the replication factor. `overrides` apply to Vltava only."""
        self.size = size
        self.system = system
        self.deadline = deadline
        self.topic_numbers = count()
        settings = PROMPT_DELETION if deletes_topics else {}
        if system == KAFKA:
            settings = settings | AUTOTUNED_SOCKETS | {"log_initial_task_delay_ms": "200"}
        self.cluster = new_cluster(system, directory, size, settings, JVM_OPTIONS)
        if system != KAFKA:
            for broker in self.cluster.brokers:
                for key, value in (overrides or {}).items():
                    if value:
                        broker.settings[key] = value
                    else:
                        broker.settings.pop(key, None)
        #: What each new topic gets besides its load's configs.
        self.topic_configs: tuple[tuple[str, int], ...] = ()
        #: Where broker 1 stores new topics. Only Kafka's can be changed, to another of `log_dirs`.
        self.log_dir = self.log_dirs[0]

    @property
    def is_kafka(self) -> bool:
        return isinstance(self.cluster, KafkaCluster)

    @property
    def log_dirs(self) -> list[Path]:
        return [Path(each) for broker in self.cluster.brokers for each in broker.settings["log.dirs"].split(",")]

    @property
    def pids(self) -> list[int]:
        return [broker.pid for broker in self.cluster.brokers]

    def timeout(self, seconds: float) -> float:
        return max(1, min(seconds, self.deadline - time.monotonic()))

    def start(self) -> None:
        """Starts or resumes each broker that does not run, and waits until all are live."""
        for broker in self.cluster.brokers:
            broker.resume()
        self.cluster.start(self.timeout(120))

    def exits(self) -> str:
        """Describes the brokers whose process has ended since `start`. Empty if there are none."""
        return ", ".join(f"broker {broker.node_id} ended with status {broker.process.returncode}"
                         for broker in self.cluster.brokers if broker.process and not broker.runs())

    def require_healthy(self, topic: str) -> None:
        """A cluster that has lost a process or an in-sync replica does less work for each record."""
        assert not self.exits(), self.exits()
        partitions = self.cluster.topic(topic).values()
        assert partitions, f"{topic} has no metadata"
        shrunk = sum(len(partition["isr"]) < self.size for partition in partitions)
        assert not shrunk, f"{shrunk} partitions of {topic} have an incomplete ISR"

    def create_topic(self, load: Load, replicas: Sequence[list[int]] = ()) -> str:
        """`replicas` has the node ids for each partition, with the leader first. By default the controller chooses."""
        name = f"{load.name}.{next(self.topic_numbers)}"
        shape = (-1, -1) if replicas else (load.partitions, self.size)
        topic = wire.string(name) + struct.pack(">ihi", *shape, len(replicas))
        for index, nodes in enumerate(replicas):
            topic += struct.pack(f">ii{len(nodes)}i", index, len(nodes), *nodes)
        configs = load.topic_configs + self.topic_configs
        topic += struct.pack(">i", len(configs))
        topic += b"".join(wire.string(key) + wire.string(str(value)) for key, value in configs)
        if self.is_kafka and len(self.log_dirs) > self.size:
            self.prefer_log_dir(name, load.partitions)
        self.change_topic(CREATE_TOPICS, 2, topic, validate_only=b"\0")
        return name

    def prefer_log_dir(self, topic: str, partitions: int) -> None:
        """Kafka answers that the partitions do not exist, and remembers the directory for their creation."""
        body = struct.pack(">i", 1) + wire.string(str(self.log_dir)) + struct.pack(">i", 1) + wire.string(topic)
        body += struct.pack(f">i{partitions}i", partitions, *range(partitions))
        with self.cluster.broker(1).connect() as connection:
            connection.call(ALTER_REPLICA_LOG_DIRS, 1, body)

    def set_topic_config(self, topic: str, key: str, value: str) -> None:
        body = struct.pack(">ib", 1, TOPIC_RESOURCE) + wire.string(topic) + struct.pack(">i", 1)
        body += wire.string(key) + bytes([SET]) + wire.string(value) + b"\0"
        with self.cluster.broker(1).connect() as connection:
            response = connection.call(INCREMENTAL_ALTER_CONFIGS, 0, body)
        _throttle, _resources, error, message = response.int32(), response.int32(), response.int16(), response.string()
        assert error == 0, f"cannot set {key} of {topic}: {message}"

    def ready_topic(self, load: Load) -> str:
        """A new topic that every broker knows. It lasts as long as the cluster."""
        name = self.create_topic(load)
        self.cluster.wait_in_sync(name, timeout=self.timeout(60))
        return name

    def delete_topic(self, name: str) -> None:
        self.request_deletion(name)
        self.await_deletion(name)

    def request_deletion(self, name: str) -> None:
        self.change_topic(DELETE_TOPICS, 1, wire.string(name))

    def await_deletion(self, name: str) -> None:
        wait_for(f"the files of {name} to be deleted", lambda: not self.partition_directories(name), self.timeout(60))

    @contextmanager
    def topic(self, load: Load, replicas: Sequence[list[int]] = ()) -> Iterator[str]:
        """A new topic that every broker knows. A failure to delete it is printed and loses no measurement."""
        name = self.create_topic(load, replicas)
        try:
            self.cluster.wait_in_sync(name, timeout=self.timeout(60))
            yield name
        finally:
            try:
                self.delete_topic(name)
            except (AssertionError, OSError, wire.ConnectionClosed) as error:
                print(f"{self.system}: cannot delete {name}: {error}", flush=True)

    @contextmanager
    def topic_on_idle_disk(self, load: Load) -> Iterator[str]:
        """A `topic` for one of several alternating rounds. The disk settles after its creation and its deletion."""
        try:
            with self.topic(load) as name:
                device.settle(self.log_dir)
                yield name
        finally:
            device.settle(self.log_dir)

    def change_topic(self, api_key: int, version: int, topic: bytes, validate_only: bytes = b"") -> None:
        assert self.cluster.running(), self.exits()
        timeout = self.timeout(60)
        body = struct.pack(">i", 1) + topic + struct.pack(">i", int(timeout * 1000)) + validate_only
        with self.cluster.running()[0].connect(timeout + 1) as connection:
            response = connection.call(api_key, version, body)
        _throttle, _topics, name, error = response.int32(), response.int32(), response.string(), response.int16()
        assert error == 0, f"request {api_key} for topic {name} failed with error code {error}"

    def partition_directories(self, topic: str) -> list[Path]:
        return [path for log_dir in self.log_dirs for path in log_dir.glob(f"{topic}-*")]

    def stored_bytes(self, topic: str) -> int:
        total = 0
        for directory in self.partition_directories(topic):
            with suppress(FileNotFoundError):
                for file in directory.iterdir():
                    with suppress(FileNotFoundError):
                        total += file.stat().st_blocks * 512
        return total

    def evict_from_page_cache(self, topic: str) -> None:
        segments = [file for directory in self.partition_directories(topic) for file in directory.glob("*.log")]
        assert segments, f"{topic} has no segments"
        for segment in segments:
            with suppress(FileNotFoundError), segment.open("rb") as file:
                os.fdatasync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def resident_mb(self) -> float:
        return float(sum(broker.resident_bytes() for broker in self.cluster.running()) / 1e6)


@contextmanager
def started(system: str, directory: Path, size: int, overrides: dict[str, str],
            deletes_topics: bool) -> Iterator[Brokers]:
    """A failure prints the end of each broker's log."""
    brokers = Brokers(system, directory / system, math.inf, deletes_topics, size, overrides)
    try:
        brokers.start()
        yield brokers
    except Exception:
        for broker in brokers.cluster.brokers:
            tail = broker.log_text().splitlines()[-process_logs.TAIL_LINES:]
            progress("\n".join([f"The log of {system}, broker {broker.node_id}:", *tail]))
        raise
    finally:
        brokers.cluster.destroy()
