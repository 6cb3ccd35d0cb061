"""A queue on a topic of the same name, driven by `vltava` commands."""

import json
from typing import Any

from confluent_kafka import Producer
from harness.processes import wait_for

from shell import Shell

SMALL = {"offsets_topic_num_partitions": "3", "transaction_state_log_num_partitions": "1"}


class Queue:
    """Its dead-letter topic is `dlq.NAME`."""

    def __init__(self, bootstrap: str, name: str) -> None:
        self.bootstrap, self.name = bootstrap, name
        self.shell, self.tools = Shell(bootstrap, "--timeout", "40"), Shell(bootstrap)

    def create(self, options: str = "", partitions: int = 1) -> "Queue":
        self.shell.run(f"topics create {self.name} --partitions {partitions}")
        wait_for("the topic's leaders", lambda: self.shell.run(f"offsets {self.name}", None).returncode == 0)
        self.shell.run(f"queues create {self.name} --topic {self.name} {options}")
        return self

    def produce(self, records: list[dict[str, Any]], topic: str | None = None) -> None:
        """A record is the keyword arguments of `Producer.produce`."""
        errors: list[object] = []
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True})
        for record in records:
            producer.produce(topic or self.name, on_delivery=lambda error, _: errors.append(error), **record)
        assert producer.flush(60) == 0 and not any(errors), errors

    def take(self, count: int) -> list[str]:
        return self.shell.run(f"consume {self.name} --queue {self.name} --values --max {count}").stdout.split()

    def console(self, options: str) -> str:
        """The command line of a console share consumer."""
        return f"kafka-console-share-consumer --topic {self.name} --group {self.name} {options}"

    def reject(self, count: int) -> None:
        self.tools.run(self.console(f"--reject --max-messages {count}"))

    def records(self, options: str = "") -> list[dict[str, Any]]:
        lines = self.shell.run(f"consume {self.name} --read-committed --output json {options}").stdout.splitlines()
        return [json.loads(line) for line in lines]

    def expect(self, **counts: object) -> None:
        """Waits until `queues list` shows these values."""
        def check() -> bool:
            [row] = [row for row in self.shell.rows("queues list") if row["queue"] == self.name]
            print(row)
            return counts.items() <= row.items()

        wait_for(f"{counts}", check, 40, 0.2)
