"""A client without timers: it offers records to every broker at once, so its pauses are the cluster's own."""

import threading
import time
from contextlib import suppress
from itertools import count

from harness import wire
from harness.processes import Broker

INTERVAL_SECONDS = 0.02
TIMEOUT_SECONDS = 30


class Probe:
    """Writes unique values to partition 0 with acks=all, and never retries one."""

    def __init__(self, brokers: list[Broker], topic: str) -> None:
        self.topic = topic
        #: The time, offset and value of each acknowledgement.
        self.acknowledged: list[tuple[float, int, bytes]] = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._write_to, args=(broker,), daemon=True) for broker in brokers]
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def check(self, log: dict[tuple[int, int], bytes]) -> None:
        lost = [(offset, value) for _, offset, value in self.acknowledged if log.get((0, offset)) != value]
        assert not lost, f"{len(lost)} acknowledged records are lost, first: {lost[0]}"

    def _write_to(self, broker: Broker) -> None:
        sequence = count()
        while not self.stopping.wait(INTERVAL_SECONDS):
            with suppress(OSError, wire.ConnectionClosed), broker.connect(TIMEOUT_SECONDS) as connection:
                while not self.stopping.wait(INTERVAL_SECONDS):
                    value = f"{broker.node_id}:{next(sequence)}".encode()
                    error, offset = wire.produce(connection, self.topic, 0, wire.record_batch([value]))
                    if error == "NONE":
                        self.acknowledged.append((time.monotonic(), offset, value))
