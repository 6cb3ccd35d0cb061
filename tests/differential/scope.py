"""Gives each case of a test its own topics, groups and producers, and compares their state when the case ends."""

import itertools
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pair import Pair
from resources import Member, Producer, Topic
from shares import Worker
from stream_threads import StreamThread, subtopology


class Scope:
    def __init__(self, pair: Pair) -> None:
        self.pair = pair
        #: What is compared at the end of the present case.
        self.checks: list[Callable[[], object]] = []
        self._numbers = itertools.count()
        self._topic: Topic | None = None
        self._is_written = False

    @contextmanager
    def case(self, label: str) -> Iterator[None]:
        self.checks, self._is_written = [], False
        found = len(self.pair.mismatches)
        with self.pair.case(label):
            yield
            for check in self.checks:
                check()
        if self._is_written and any(each.subject != "CreateTopics" for each in self.pair.mismatches[found:]):
            self.discard_topic()

    def discard_topic(self) -> None:
        """Call when the shared topic may differ between the clusters."""
        self._topic = None

    def name(self) -> str:
        return f"{self.pair.prefix}{next(self._numbers)}"

    def topic(self) -> Topic:
        """A topic with two partitions and some records. Cases share it, because creating a topic is slow."""
        self._topic = self._topic or Topic(self.pair, self.name()).create().fill()
        return self._topic

    def written_topic(self) -> Topic:
        """The shared topic, for a case that writes to it. It is replaced if the case finds a difference."""
        topic = self.topic()
        start = topic.offset(-1)
        self.checks.append(lambda: topic.compare_log(start=start))
        self._is_written = True
        return topic

    def new_topic(self) -> Topic:
        """A topic that does not exist yet."""
        topic = Topic(self.pair, self.name())
        self.checks.append(topic.compare_metadata)
        return topic

    def member(self, instance: str | None = None) -> Member:
        """A client of a group that does not exist yet."""
        member = Member(self.pair, self.name(), self.topic(), instance)
        self.checks.append(member.compare)
        return member

    def worker(self, topic: Topic | None = None) -> Worker:
        """A client of a share group that does not exist yet."""
        worker = Worker(self.pair, self.name(), topic or self.topic())
        self.checks.append(worker.compare)
        return worker

    def stream_thread(self, instance: str | None = None) -> StreamThread:
        """A client of a streams group that does not exist yet. Its topology reads the shared topic."""
        topic = self.topic()
        thread = StreamThread(self.pair, self.name(), topic, [subtopology("0", topic.name)], instance=instance)
        self.checks.append(thread.compare)
        return thread

    def producer(self, transactional: bool = True) -> Producer:
        """A producer that has no producer id yet."""
        producer = Producer(self.pair, self.name() if transactional else None, self.written_topic())
        self.checks.append(producer.compare)
        return producer
