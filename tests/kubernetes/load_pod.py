"""load_pod.py TOPIC PARTITIONS SETTINGS: the client pod's program. It produces with acks=all and consumes in a group.

SETTINGS is a JSON object of librdkafka settings. The test controls it by HTTP on port 8080, with the paths in `main`.
"""

import json
import sys
import time
import traceback
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from confluent_kafka import KafkaException

from harness import history

RECORDS_PER_SECOND = 100
TIMEOUT = 240
#: The harness reconnects more eagerly than applications do.
BACKOFF = {"reconnect.backoff.ms": 100, "reconnect.backoff.max.ms": 2_000, "retry.backoff.ms": 100,
           "retry.backoff.max.ms": 1_000, "socket.connection.setup.timeout.ms": 10_000, "linger.ms": 50}


class Workload:
    def __init__(self, topic: str, partitions: int, settings: dict[str, Any]) -> None:
        self.topic = topic
        self.partitions = partitions
        self.bootstrap = settings.pop("bootstrap.servers")
        self.settings = settings
        self.checked_at = 0.0
        producing: dict[str, Any] = {**BACKOFF, **settings, "delivery.timeout.ms": 900_000}
        self.producer = history.RunningProducer(self.bootstrap, topic, 64, RECORDS_PER_SECOND, **producing).start()
        self.consumer = history.RunningConsumer(self.bootstrap, topic, f"{topic}-readers", **settings).start()

    def check(self) -> str:
        """Waits until each partition acknowledges a new record, then finds all acknowledged records in the log."""
        now = time.monotonic()
        wait_until("a new record on each partition",
                   lambda: all(self.producer.produced_after(now, index) for index in range(self.partitions)))
        acknowledged = self.producer.acknowledged.copy()
        history.locate(acknowledged, self.read_all())
        assert not self.producer.failures, self.producer.failures[0]
        pause = max(self.longest_pause(index) for index in range(self.partitions))
        self.checked_at = now
        return f"{len(acknowledged)} records acknowledged, 0 lost; the slowest since the last check took {pause:.1f} s"

    def finish(self) -> str:
        """Ends the load, and also checks order, duplicates and what the group saw."""
        self.producer.stop()
        acknowledged = self.producer.known_offsets()
        wait_until("the group to read everything", lambda: acknowledged <= self.consumer.seen.copy().keys())
        self.consumer.stop()
        return history.check(self.producer, self.read_all(), [self.consumer])

    def longest_pause(self, partition: int) -> float:
        times = list(self.producer.acknowledgements[partition])
        return max(done - sent for done, sent in times if sent > self.checked_at)

    def read_all(self) -> dict[tuple[int, int], bytes]:
        deadline = time.monotonic() + TIMEOUT
        while True:
            try:
                return history.read_all(self.bootstrap, self.topic, self.partitions, **self.settings)
            except KafkaException:
                # The query for end offsets is not retried when a leader moves.
                if deadline < time.monotonic():
                    raise
                time.sleep(1)


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"waited {TIMEOUT} s for {what}"
        time.sleep(0.2)


def main(topic: str, partitions: str, settings: str) -> None:
    workload = Workload(topic, int(partitions), json.loads(settings))
    actions = {"/check": workload.check, "/finish": workload.finish}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            try:
                status, text = 200, actions[self.path]()
            except Exception:
                status, text = 500, traceback.format_exc()
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

    HTTPServer(("", 8080), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
