"""A producer whose requests have a fixed shape. A client library would hide a slow broker behind larger batches."""

import asyncio
import math
import random
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import cycle
from typing import NamedTuple

from harness import wire

from ..rig.brokers import Brokers
from ..rig.load import Load
from .ledger import Ledger
from .pipeline import Pipeline

PARTITIONS_PER_WRITE = 100
RECORD_BYTES = 1000
#: A prime, so that a partition gets all of them before one repeats.
DISTINCT_BATCHES = 251
BACKOFF_SECONDS = 0.1
TIMEOUT_SECONDS = 180
RETRIABLE = {"UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE", "NOT_LEADER_OR_FOLLOWER", "REQUEST_TIMED_OUT",
             "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND"}


class Write(NamedTuple):
    """A batch for each partition of a group. The times are those of `time.monotonic`."""

    due: float
    acknowledged: float
    size_bytes: int


class Producer:
    def __init__(self, brokers: Brokers, partitions: int) -> None:
        """Creates the topic. Every broker has each partition, and those of a group prefer the same leader."""
        self.cluster = brokers.cluster
        self.groups = [range(first, min(first + PARTITIONS_PER_WRITE, partitions))
                       for first in range(0, partitions, PARTITIONS_PER_WRITE)]
        replicas = [[1 + (index + rank) % brokers.size for rank in range(brokers.size)]
                    for index, group in enumerate(self.groups) for _ in group]
        self.topic = brokers.create_topic(Load("wide", "", partitions=partitions), replicas)
        self.cluster.wait_in_sync(self.topic, timeout=TIMEOUT_SECONDS)
        self.ledger = Ledger(self.topic, partitions)
        self.batches = cycle([random_batch(2) for _ in range(DISTINCT_BATCHES)])
        self.pipelines = {broker.node_id: Pipeline(broker, self.topic) for broker in self.cluster.brokers}
        #: Metadata comes from this broker, so it must be running.
        self.metadata_source = self.cluster.brokers[0]
        self.states = self.cluster.topic(self.topic)
        self.refreshing, self.refreshed = asyncio.Lock(), -math.inf

    async def fill(self, bytes_per_partition: float, records_per_batch: int) -> None:
        """Writes to every partition at least once, with one request in flight."""
        for _ in range(max(1, round(bytes_per_partition / records_per_batch / RECORD_BYTES))):
            batch = random_batch(records_per_batch)
            for group in self.groups:
                await self.write(group, batch)

    @asynccontextmanager
    async def streaming(self, bytes_per_second: float) -> AsyncIterator[list[Write]]:
        """Writes to the groups in turn during the block. After it, the list has every write that was due."""
        writes: list[Write] = []

        async def timed(group: range, batch: bytes, due: float) -> None:
            await self.write(group, batch)
            writes.append(Write(due, time.monotonic(), len(group) * len(batch)))

        async def pace() -> None:
            due = time.monotonic()
            for group, batch in zip(cycle(self.groups), self.batches, strict=False):
                if due > time.monotonic():
                    await asyncio.sleep(due - time.monotonic())
                tasks.create_task(timed(group, batch, due))
                due += len(group) * len(batch) / bytes_per_second

        async with asyncio.TaskGroup() as tasks:
            pacer = tasks.create_task(pace())
            yield writes
            pacer.cancel()

    async def write(self, group: range, batch: bytes) -> None:
        """Retries until each partition has acknowledged the batch."""
        pending = set(group)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while pending := pending - await self.attempt(pending, batch):
                await asyncio.sleep(BACKOFF_SECONDS)
                await self.refresh_metadata()

    async def attempt(self, partitions: set[int], batch: bytes) -> set[int]:
        """Returns the partitions that acknowledged the batch."""
        by_leader = defaultdict(list)
        for partition in sorted(partitions):
            by_leader[self.states[partition]["leader"]].append(partition)
        requests = [self.pipelines[leader].produce(led, batch) for leader, led in by_leader.items() if leader != -1]
        acknowledged = set()
        for outcomes in await asyncio.gather(*requests):
            for partition, error, base_offset in outcomes:
                if not error:
                    self.ledger.record(partition, base_offset, batch)
                    acknowledged.add(partition)
                elif (name := wire.ERRORS.get(error, error)) not in RETRIABLE:
                    raise RuntimeError(f"partition {partition} rejected a batch with error {name}")
        return acknowledged

    async def refresh_metadata(self) -> None:
        """Callers within one backoff share a request."""
        async with self.refreshing:
            if time.monotonic() >= self.refreshed + BACKOFF_SECONDS:
                self.states |= await asyncio.to_thread(self.cluster.topic_as_known_by, self.metadata_source, self.topic)
                self.refreshed = time.monotonic()


def random_batch(records: int) -> bytes:
    return wire.record_batch([random.randbytes(RECORD_BYTES) for _ in range(records)])


def latency_ms(writes: list[Write], percentile: int) -> float:
    latencies = sorted(write.acknowledged - write.due for write in writes)
    return 1000 * latencies[math.ceil(len(latencies) * percentile / 100) - 1] if latencies else math.nan
