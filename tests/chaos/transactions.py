"""A transactional librdkafka producer and read_committed consumers, on a topic of their own."""

import itertools
import random
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from harness.processes import wait_for

from .checker import Violation
from .clients import QUIET, Worker
from .events import History, Transaction, TransactionalRead
from .transaction_checker import ABORTED, COMMITTED, UNKNOWN, check_transactions

PARTITIONS = 3
TIMEOUT = 15
#: A commit that takes longer, in seconds, may have been sent twice.
SLOW_COMMIT = 1.0


class TransactionalWriter(Worker):
    """Writes the transaction's number to every partition; then commits, aborts, or is replaced by a new producer."""

    def __init__(self, bootstrap: str, topic: str, history: History) -> None:
        super().__init__()
        self.topic, self.history = topic, history
        self.draw = random.Random(topic)
        self.numbers = itertools.count()
        self.last_commit: Transaction | None = None
        self.settings = {
            "bootstrap.servers": bootstrap, "transactional.id": topic, "transaction.timeout.ms": TIMEOUT * 1000,
            "socket.timeout.ms": 10_000, "request.timeout.ms": 8_000, **QUIET,
        }

    def run(self) -> None:
        while not self.stopping.wait(0.1):
            try:
                producer = Producer(self.settings)
                producer.init_transactions(TIMEOUT)
                while not self.stopping.wait(0.1) and self._transact(producer):
                    pass
            except KafkaException as error:
                print(f"{time.strftime('%H:%M:%S')}  transactional producer restarts: {error}", flush=True)

    def _transact(self, producer: Producer) -> bool:
        """Runs one transaction, and returns whether the producer may run another."""
        number, outcome, ending_at = next(self.numbers), ABORTED, time.time()
        action = self.draw.choices(["commit", "abort", "abandon"], [40, 9, 1])[0]
        try:
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(self.topic, str(number).encode(), partition=partition)
            producer.flush(TIMEOUT)
            ending_at = time.time()
            if action == "commit":
                outcome = UNKNOWN
                producer.commit_transaction(TIMEOUT)
                outcome = COMMITTED
            elif action == "abort":
                producer.abort_transaction(TIMEOUT)
        finally:
            transaction = Transaction(number, PARTITIONS, outcome, ending_at, time.time())
            self.history.note(transaction)
        if outcome == COMMITTED:
            self.last_commit = transaction
        # librdkafka uses transaction version 1, in which a delayed duplicate of EndTxn can end the next transaction
        # (KAFKA-17754). A new producer has a new epoch, which fences the duplicate.
        return action != "abandon" and transaction.at < ending_at + SLOW_COMMIT


class CommittedReader(Worker):
    """Reads all partitions from offset 0."""

    def __init__(self, name: str, bootstrap: str, topic: str, history: History) -> None:
        super().__init__()
        self.name, self.history = name, history
        #: The last transaction read from each partition.
        self.reached = [-1] * PARTITIONS
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": name, "enable.auto.commit": False,
            "isolation.level": "read_committed", "auto.offset.reset": "error", "socket.timeout.ms": 10_000, **QUIET,
        })
        self.consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])

    def run(self) -> None:
        while not self.stopping.is_set():
            message = self.consumer.poll(0.1)
            if message is None or message.error() is not None:
                continue
            partition, offset, value = message.partition(), message.offset(), message.value()
            assert partition is not None and offset is not None and value is not None
            self.history.note(TransactionalRead(self.name, int(value), partition, offset, time.time()))
            self.reached[partition] = int(value)
        self.consumer.close()


class TransactionalClients:
    """The writer and a live reader during a round, and a second reader after it."""

    def __init__(self, bootstrap: str, topic: str, history: History) -> None:
        self.bootstrap, self.topic, self.history = bootstrap, topic, history
        self.writer = TransactionalWriter(bootstrap, topic, history)
        self.reader = CommittedReader("committed-live", bootstrap, topic, history)

    def committed_since(self, moment: float) -> bool:
        """Whether a commit that began after this time has succeeded."""
        return self.writer.last_commit is not None and self.writer.last_commit.ending_at > moment

    def finish(self) -> list[Violation]:
        """Stops the clients once they have read the last commit, and checks the history."""
        self.writer.stop()
        last = self.writer.last_commit
        assert last is not None, "no transaction was committed"
        readers = [self.reader, CommittedReader("committed-end", self.bootstrap, self.topic, self.history).start()]
        violations = []
        try:
            wait_for("the last commit to be read", lambda: all(min(r.reached) >= last.number for r in readers), 120)
        except AssertionError as error:
            violations.append(Violation("stuck-last-stable-offset", str(error)))
        for reader in readers:
            reader.stop()
        return violations + check_transactions(self.history, [reader.name for reader in readers])
