"""Produce requests to one broker, several at a time on one connection."""

import asyncio
import struct
from collections import deque
from contextlib import suppress
from typing import NamedTuple

from harness import wire
from harness.processes import Broker

MAX_IN_FLIGHT = 20
REQUEST_TIMEOUT_MS = 30_000


class Outcome(NamedTuple):
    partition: int
    error: int
    base_offset: int


class Pipeline:
    """Connects on demand."""

    def __init__(self, broker: Broker, topic: str) -> None:
        self.broker, self.topic = broker, wire.string(topic)
        self.slots, self.connecting = asyncio.Semaphore(MAX_IN_FLIGHT), asyncio.Lock()
        self.responses: deque[asyncio.Future[bytes]] = deque()
        self.writer: asyncio.StreamWriter | None = None
        self.receiver: asyncio.Task[None] | None = None

    async def produce(self, partitions: list[int], batch: bytes) -> list[Outcome]:
        """Sends the batch to each partition with `acks=all`. There is no outcome if the connection fails."""
        async with self.slots:
            try:
                writer = await self.connect()
            except OSError:
                return []
            response = asyncio.get_running_loop().create_future()
            self.responses.append(response)
            writer.write(self.encode(partitions, batch))
            # The correlation id, two array lengths and the topic precede the partitions. The throttle time follows.
            outcomes = (await asyncio.shield(response))[12 + len(self.topic):-4]
        return [*map(Outcome._make, struct.iter_unpack(">ihq8x", outcomes))]

    def encode(self, partitions: list[int], batch: bytes) -> bytes:
        parts = [struct.pack(">hhih", wire.PRODUCE, 3, 0, -1), struct.pack(">hhii", -1, -1, REQUEST_TIMEOUT_MS, 1),
                 self.topic, struct.pack(">i", len(partitions))]
        for partition in partitions:
            parts += struct.pack(">ii", partition, len(batch)), batch
        return b"".join([struct.pack(">i", sum(map(len, parts))), *parts])

    async def connect(self) -> asyncio.StreamWriter:
        async with self.connecting:
            if not self.writer:
                reader, self.writer = await asyncio.open_connection(self.broker.home.host, self.broker.port)
                self.receiver = asyncio.create_task(self.receive(reader, self.writer))
            return self.writer

    async def receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError, asyncio.IncompleteReadError):
                while True:
                    response = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
                    self.responses.popleft().set_result(response)
        finally:
            writer.close()
            self.writer = None
            while self.responses:
                self.responses.popleft().set_result(b"")
