"""Random requests on a few long-lived resources. Many are refused, because they ignore the resource's state."""

from abc import ABC, abstractmethod
from dataclasses import replace
from random import Random
from typing import Any

from batches import RECORD_TIME_MS, batch
from compare import errors
from resources import TIMEOUT_MS, Member, Producer, Topic
from message_schemas import Message
from scope import Scope
from shares import ACCEPT, OPEN, RECORD_LIMIT, REJECT, RELEASE, RENEW, Worker

CONFIG_VALUES = {
    "cleanup.policy": ["delete", "compact", "compact,delete", "neither"],
    "max.message.bytes": ["100", "1000000", "-1"],
    "message.timestamp.type": ["CreateTime", "LogAppendTime"],
    "retention.ms": ["-1", "86400000", "soon"],
}


class Workload(ABC):
    def __init__(self, scope: Scope, random: Random) -> None:
        self.pair, self.random = scope.pair, random
        self.topic = Topic(self.pair, scope.name()).create()
        self.resources: list[Topic | Member | Producer] = [self.topic]

    @abstractmethod
    def step(self) -> None:
        """Sends a random request."""

    def compare(self) -> None:
        for resource in self.resources:
            resource.compare()

    def send(self, api: str, request: Message, **fields: Any) -> Message:
        return self.pair.call(api, self.random.choice(self.pair.versions[api]), **request | fields)

    def choose(self, **weights: int) -> str:
        return self.random.choices(list(weights), list(weights.values()))[0]

    def skew(self) -> int:
        """What to add to an epoch or a sequence number: usually nothing."""
        return self.random.choices([0, -1, 1, -2], [20, 2, 1, 1])[0]


class Topics(Workload):
    """A topic is deleted, created, grown and configured while it is written to and offsets are committed."""

    def __init__(self, scope: Scope, random: Random) -> None:
        super().__init__(scope, random)
        # The offset of another topic keeps the group in existence.
        self.member = replace(scope.member().committed(), topic=self.topic)
        self.resources.append(self.member)

    def step(self) -> None:
        topic, random = self.topic, self.random
        name = random.choice(list(CONFIG_VALUES))
        configs = [{"Name": name, "Value": random.choice(CONFIG_VALUES[name]), "ConfigOperation": random.randrange(4)}]
        requests: dict[str, Message] = {
            "CreateTopics": topic.creation(NumPartitions=random.randint(1, 2), Configs=configs),
            "DeleteTopics": topic.deletion(),
            "CreatePartitions": {"Topics": topic.entry(Count=random.randint(1, 3), Assignments=None)},
            "AlterConfigs": {"Resources": topic.resource(Configs=configs)},
            "IncrementalAlterConfigs": {"Resources": topic.resource(Configs=configs)},
            "Produce": topic.produce(batch(random.randint(1, 4), key=random.choice([b"key", None]))),
            "DeleteRecords": {"Topics": topic.partition(Offset=random.randint(-1, 4))},
            "OffsetCommit": self.member.commit(random.randrange(9), random.randrange(3)),
            "OffsetFetch": self.member.fetch_offsets(),
        }
        api = self.choose(**dict.fromkeys(requests, 3) | {"DeleteTopics": 1, "CreateTopics": 6})
        if api == "DeleteTopics":
            # At a restart Kafka would give a deleted topic's configs to its successor.
            self.send("AlterConfigs", {"Resources": topic.resource()})
        self.send(api, requests[api], TimeoutMs=TIMEOUT_MS, ValidateOnly=random.random() < 0.1)
        topic.compare_metadata()


class Records(Workload):
    """Plain and idempotent writes, with retries and gaps; reads, searches by time and deletions."""

    def __init__(self, scope: Scope, random: Random) -> None:
        super().__init__(scope, random)
        self.producers = [Producer(self.pair, None, self.topic).initialized() for _ in range(2)]
        #: For each producer id, the epoch and sequence of its batches, with the number of restarts before each write.
        self.written: dict[int, dict[tuple[int, int], int]] = {producer.id: {} for producer in self.producers}

    def step(self) -> None:
        topic, random = self.topic, self.random
        producer = random.choice(self.producers)
        offset = random.randint(topic.offset(-2) - 1, topic.offset(-1) + 1)
        timestamp = RECORD_TIME_MS + random.randrange(100)
        match self.choose(plain=6, idempotent=10, bump=1, fetch=5, search=5, delete=1, compare=1):
            case "plain":
                self.send("Produce", topic.produce(batch(random.randint(1, 5), timestamp)))
            case "idempotent":
                sent = replace(producer, sequence=max(0, producer.sequence + 2 * self.skew()))
                sent.epoch = max(0, sent.epoch + self.skew())
                if not self._is_forgotten_by_kafka(sent) and not errors(self.send("Produce", sent.produce())):
                    self.written[sent.id].setdefault((sent.epoch, sent.sequence), self.pair.restarts)
                    producer.epoch, producer.sequence = sent.epoch, sent.sequence + 2
            case "bump":
                producer.epoch, producer.sequence = producer.epoch + 1, 0
            case "fetch":
                self.send("Fetch", topic.fetch(offset, max_bytes=random.randrange(500)))
            case "search":
                self.send("ListOffsets", topic.list_offsets(random.choice([timestamp, timestamp, -4])))
            case "delete":
                self.send("DeleteRecords", {"Topics": topic.partition(Offset=offset), "TimeoutMs": TIMEOUT_MS})
            case _:
                self.compare()

    def _is_forgotten_by_kafka(self, sent: Producer) -> bool:
        """Whether this repeats a batch of the present epoch, from before a restart, that Kafka no longer remembers.

        Kafka answers OUT_OF_ORDER_SEQUENCE_NUMBER, where Vltava may recognize the duplicate. Its snapshots hold a
        producer's last five batches, not only the last, and it remembers those after five later ones (ADR 12).
        """
        written, key, restarts = self.written[sent.id], (sent.epoch, sent.sequence), self.pair.restarts
        if key not in written or written[key] == restarts or sent.epoch < max(written)[0]:
            return False
        later = [each for each in written if each > key]
        return len(later) >= 5 or any(written[each] < restarts for each in later)


class ClassicGroup(Workload):
    """A static member, which never has to wait for another, joins, restarts, commits and leaves."""

    def __init__(self, scope: Scope, random: Random) -> None:
        super().__init__(scope, random)
        self.member = Member(self.pair, scope.name(), self.topic, "instance").stable()
        self.resources.append(self.member)
        #: Whether the group has had an assignment since it was last deleted.
        self.is_stored = True

    def compare(self) -> None:
        if not self.is_stored:
            # After a restart, only Kafka would keep the group, without members or offsets.
            self.pair.call("SyncGroup", **self.member.sync())
        super().compare()

    def step(self) -> None:
        sender = replace(self.member, epoch=self.member.epoch + self.skew())
        requests: dict[str, Message] = {
            "JoinGroup": sender.join() | {"MemberId": self.random.choice([sender.id, ""])},
            "SyncGroup": sender.sync(),
            "Heartbeat": sender.identity(),
            "LeaveGroup": sender.leave(),
            "OffsetCommit": sender.commit(self.random.randrange(99), self.random.randrange(2)),
            "OffsetDelete": sender.delete_offset(),
            "DeleteGroups": {"GroupsNames": [sender.group]},
        }
        api = self.choose(**dict.fromkeys(requests, 3) | {"LeaveGroup": 1})
        if api != "JoinGroup":
            if not errors(self.send(api, requests[api])) and api in ("SyncGroup", "DeleteGroups"):
                self.is_stored = api == "SyncGroup"
        elif not errors(response := self.pair.call(api, self.random.randint(5, 9), **requests[api])):
            self.member.on_join(response)
        self.member.compare()


class ConsumerGroup(Workload):
    """Members with the consumer protocol pass partitions to each other.

    They are static and ask for the range assignor, whose result then depends on nothing but their instance ids.
    """

    def __init__(self, scope: Scope, random: Random) -> None:
        super().__init__(scope, random)
        group = scope.name()
        self.members = [Member(self.pair, group, self.topic, name, name) for name in "abc"]
        self.resources.append(self.members[0])
        #: Each member's epoch before its last change, and the members that have had a heartbeat since.
        self.previous_epochs: dict[str, int] = {}
        self.moved_on: set[str] = set()

    def step(self) -> None:
        member = self.random.choice(self.members)
        sender = replace(member, epoch=member.epoch + self.skew())
        if member.id in self.moved_on and sender.epoch == self.previous_epochs.get(member.id):
            # No client returns to its previous epoch. Kafka refuses that only if the member had to wait for partitions.
            sender = member
        heartbeats = {
            "join": sender.first_heartbeat() | {"ServerAssignor": "range"},
            "acknowledge": sender.heartbeat(),
            "idle": sender.identity(),
            # With the acknowledgement: during a revocation, Kafka would announce the next one a heartbeat sooner.
            "subscribe": sender.heartbeat() | {"SubscribedTopicNames": self.random.choice([[], [self.topic.name]])},
            "leave": sender.identity() | {"MemberEpoch": self.random.choice([-1, -2])},
        }
        action = self.choose(join=0 if member.epoch > 0 else 9, acknowledge=8, idle=2, subscribe=2, leave=1, commit=3)
        if action == "commit":
            self.pair.call("OffsetCommit", **sender.commit(self.random.randrange(99), self.random.randrange(2)))
        else:
            epoch = member.epoch
            member.on_heartbeat(self.send("ConsumerGroupHeartbeat", heartbeats[action]))
            if member.epoch == epoch:
                self.moved_on.add(member.id)
            else:
                self.previous_epochs[member.id] = epoch
                self.moved_on.discard(member.id)
        member.compare()


class Transactions(Workload):
    """A classic producer and a KIP-890 producer interleave transactions on one partition and one group."""

    def __init__(self, scope: Scope, random: Random) -> None:
        super().__init__(scope, random)
        self.member = Member(self.pair, scope.name(), self.topic).committed()
        self.producers = [Producer(self.pair, scope.name(), self.topic).initialized() for _ in range(2)]
        self.resources += [self.member, *self.producers]

    def step(self) -> None:
        pair, random = self.pair, self.random
        v2 = random.randrange(2)
        producer = self.producers[v2]
        sender = replace(producer, epoch=max(0, producer.epoch + self.skew()))
        match self.choose(init=2, add=0 if v2 else 4, group=0 if v2 else 3, produce=8, offsets=3, end=4, compare=1):
            case "init":
                producer.on_epoch(self.send("InitProducerId", producer.init()))
            case "add":
                pair.call("AddPartitionsToTxn", random.randint(0, 3), **sender.add_partition())
            case "group":
                self.send("AddOffsetsToTxn", sender.identity(), GroupId=self.member.group)
            case "produce":
                if not errors(pair.call("Produce", 13 if v2 else random.randint(3, 11), **sender.produce())):
                    producer.sequence += 2
            case "offsets":
                request = sender.identity() | self.member.commit(random.randrange(99), random.randrange(2))
                pair.call("TxnOffsetCommit", random.randint(5, 6) if v2 else random.randint(0, 4), **request)
            case "end":
                request = sender.identity() | {"Committed": random.random() < 0.6}
                producer.on_epoch(pair.call("EndTxn", 5 if v2 else random.randint(0, 4), **request))
            case _:
                self.compare()
        producer.compare()
        self.send("ListOffsets", self.topic.list_offsets(random.choice([-1, RECORD_TIME_MS])), IsolationLevel=1)


class Queue(Workload):
    """Members of a share group take and acknowledge single records. None nears the delivery limit."""

    def __init__(self, scope: Scope, random: Random) -> None:
        super().__init__(scope, random)
        first = Worker(self.pair, scope.name(), self.topic).positioned()
        self.workers = [first, first.other()]
        #: The holder and the delivery count of each acquired offset.
        self.held: dict[int, tuple[Worker, int]] = {}
        self.available = 0

    def step(self) -> None:
        if self.held and self.random.random() < 0.6:
            self._acknowledge(self.random.choice(list(self.held)), self.random.choice([ACCEPT, RELEASE, REJECT, RENEW]))
        elif self.available:
            worker = self.random.choice(self.workers)
            for offset, count in worker.take(1, ShareAcquireMode=RECORD_LIMIT).items():
                self.held[offset] = worker, count
                self.available -= 1
        else:
            self.available = self.random.randint(1, 8)
            self.pair.require("Produce", **self.topic.produce(batch(self.available)))

    def compare(self) -> None:
        """Also ends the sessions. Whether a delivery counts that a restart interrupts is a race."""
        for offset in list(self.held):
            self._acknowledge(offset, RELEASE)
        for worker in self.workers:
            if worker.session_epoch != OPEN:
                worker.closed()
        self.workers[0].compare()

    def _acknowledge(self, offset: int, kind: int) -> None:
        worker, count = self.held[offset] if kind == RENEW else self.held.pop(offset)
        kind = ACCEPT if kind == RELEASE and count > 2 else kind
        worker.acknowledged((offset, offset, kind))
        self.available += kind == RELEASE


WORKLOADS = [Topics, Records, ClassicGroup, ConsumerGroup, Transactions, Queue]
