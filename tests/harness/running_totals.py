"""A Kafka Streams application with `exactly_once_v2`, and a check of its results."""

import subprocess
from collections import defaultdict
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from .history import EAGER
from .kafka import QUICK_START_JVM, java_command

PARTITIONS = 2
ACCOUNTS = 10


class Instance:
    """One process of RunningTotals.java."""

    def __init__(self, bootstrap: str, directory: Path) -> None:
        directory.mkdir()
        self.log = directory / "streams.log"
        # RocksDB unpacks its library into the temporary directory, and a killed JVM leaves it there.
        self.command = java_command(str(Path(__file__).with_name("RunningTotals.java")), bootstrap, str(directory),
                                    jvm_options=[*QUICK_START_JVM, f"-Djava.io.tmpdir={directory}"])
        self.start()

    def start(self) -> None:
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_running(self) -> bool:
        assert self.process.poll() is None, self.log.read_text()
        return self.log.read_text().endswith("RUNNING\n")


class Ledger:
    """Makes payments of distinct amounts, and checks that each committed total adds exactly one uncounted payment."""

    def __init__(self, bootstrap: str, payments: int = 0) -> None:
        """`payments` have been made before. Their totals are checked again."""
        common = {"bootstrap.servers": bootstrap, "log_level": 0, **EAGER}
        self.producer = Producer({**common, "enable.idempotence": True})
        self.consumer = Consumer({**common, "group.id": "auditor", "enable.auto.commit": False,
                                  "isolation.level": "read_committed"})
        self.consumer.assign([TopicPartition("totals", index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        self.payments = payments
        self.uncounted = {(number % ACCOUNTS, number + 1) for number in range(payments)}
        self.totals: dict[int, int] = defaultdict(int)

    def pay(self) -> None:
        """One payment to each account through each partition."""
        for partition in range(PARTITIONS):
            for account in range(ACCOUNTS):
                self.payments += 1
                self.uncounted.add((account, self.payments))
                self.producer.produce("payments", f"{account}:{self.payments}", partition=partition)

    def has_counted(self, payments: int) -> bool:
        """Reads new totals and tells whether they include the first so many payments."""
        for message in self.consumer.consume(10_000, 0.05):
            assert message.error() is None, message.error()
            account, total = int(message.key()), int(message.value())
            payment = account, total - self.totals[account]
            assert payment in self.uncounted, f"account {account} went from {self.totals[account]} to {total}"
            self.uncounted.remove(payment)
            self.totals[account] = total
        return all(amount > payments for _, amount in self.uncounted)

    def close(self) -> None:
        self.consumer.close()
