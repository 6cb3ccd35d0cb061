"""A share group of librdkafka consumers on the round's topic, and a reader of its dead letters."""

import time
from contextlib import suppress
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from harness.processes import wait_for

from .checker import Log, Violation
from .clients import QUIET, Worker
from .events import DeadLetter, Delivery, History, unpadded
from .queue_checker import ACCEPT, DELIVERY_LIMIT, REJECT, RELEASE, check_queue

TIMEOUT = 15


def prepare(admin: AdminClient, topic: str) -> NewTopic:
    """Configures the group, which has the topic's name. Returns the dead-letter topic to create."""
    configs = {
        "share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": "15000",
        "share.delivery.count.limit": str(DELIVERY_LIMIT), "vltava.share.redelivery.backoff.ms": "50",
        "errors.deadletterqueue.topic.name": f"dlq.{topic}", "errors.deadletterqueue.copy.record.enable": "true",
    }
    entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in configs.items()]
    (altered,) = admin.incremental_alter_configs([ConfigResource("group", topic, incremental_configs=entries)]).values()
    altered.result(60)
    return NewTopic(f"dlq.{topic}", 1, 3, config={"errors.deadletterqueue.group.enable": "true"})


class QueueMember(Worker):
    """Rejects one record in 50, releases one in 10 at its first delivery, and accepts the others."""

    def __init__(self, name: str, bootstrap: str, topic: str, history: History) -> None:
        super().__init__()
        self.name, self.topic, self.history = name, topic, history
        self.settings = {
            "bootstrap.servers": bootstrap, "group.id": topic, "share.acknowledgement.mode": "explicit",
            "fetch.wait.max.ms": 100, "socket.timeout.ms": 10_000, **QUIET,
        }

    def run(self) -> None:
        # librdkafka has one fetch in flight, and sends the next only in a poll after that one's records.
        requested_after = time.time()
        with ShareConsumer(self.settings) as consumer:
            consumer.subscribe([self.topic])
            while not self.stopping.wait(0.05):
                try:
                    messages = list(consumer.poll(0.2))
                except KafkaException as error:
                    if error.args[0].fatal():
                        raise
                    print(f"{time.strftime('%H:%M:%S')}  {self.name}: {error}", flush=True)
                    continue
                if messages:
                    self._process(consumer, messages, requested_after)
                    requested_after = time.time()

    def _process(self, consumer: ShareConsumer, messages: list[Any], requested_after: float) -> None:
        deliveries = []
        for message in messages:
            offset, count = message.offset(), message.delivery_count()
            action = REJECT if offset % 50 == 7 else RELEASE if offset % 10 == 3 and count == 1 else ACCEPT
            consumer.acknowledge(message, AcknowledgeType[action])
            value = unpadded(message.value().decode(errors="replace"))
            deliveries.append(Delivery(
                self.name, message.partition(), offset, value, count, action, requested_after, None, time.time()))
        results = consumer.commit_sync(TIMEOUT)
        confirmed = {each.partition: time.time() for each, error in results.items() if error is None}
        for delivery in deliveries:
            self.history.note(delivery._replace(confirmed_at=confirmed.get(delivery.partition)))


class DeadLetterReader(Worker):
    def __init__(self, bootstrap: str, topic: str, history: History) -> None:
        super().__init__()
        self.history = history
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": "dead-letters", "enable.auto.commit": False,
            "socket.timeout.ms": 10_000, **QUIET,
        })
        self.consumer.assign([TopicPartition(f"dlq.{topic}", 0, 0)])

    def run(self) -> None:
        while not self.stopping.is_set():
            message: Any = self.consumer.poll(0.1)
            if message is not None and message.error() is None:
                headers, names = dict(message.headers()), ("partition", "offset", "delivery.count")
                partition, offset, count = (int(headers[f"__dlq.errors.{name}"]) for name in names)
                value = unpadded((message.value() or b"").decode(errors="replace"))
                self.history.note(DeadLetter(partition, offset, value, count, time.time()))
        self.consumer.close()


class QueueClients:
    """Four members, so that some of the six partitions have two."""

    def __init__(self, bootstrap: str, topic: str, history: History) -> None:
        self.bootstrap, self.topic, self.history = bootstrap, topic, history
        self.members = [QueueMember(f"worker-{index}", bootstrap, topic, history) for index in range(4)]

    def confirmed_since(self, moment: float, partitions: int) -> bool:
        """Whether each partition has delivered a record after this time, and confirmed its acknowledgement."""
        recent = (each for each in self.history.of[Delivery][-10_000:] if each.at > moment and each.confirmed_at)
        return len({each.partition for each in recent}) == partitions

    def finish(self, log: Log) -> list[Violation]:
        """Stops the members once they have finished the log, and checks the history."""
        # Dead letters are read only now, so they must have survived every fault.
        reader = DeadLetterReader(self.bootstrap, self.topic, self.history).start()
        # After a timeout, the checker says what is missing.
        with suppress(AssertionError):
            wait_for("the last job", lambda: all(v.kind != "lost-job" for v in check_queue(self.history, log)), 120, 1)
        for client in (*self.members, reader):
            client.stop()
        return check_queue(self.history, log)
