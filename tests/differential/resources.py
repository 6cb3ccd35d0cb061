"""Topics, groups and producers that exist in both clusters: the requests that concern them, and their visible state."""

from dataclasses import dataclass, field
from typing import Any
from uuid import UUID

from batches import RECORD_TIME_MS, TRANSACTIONAL, Batch, batch
from endpoint import TOPIC
from pair import Pair
from message_schemas import Message, schema

TIMEOUT_MS = 30_000
#: For sessions, rebalances and transactions, none of which may expire during a test.
LONG_MS = 900_000
UNKNOWN_UUID = UUID(int=0x0123456789ABCDEF0123456789ABCDEF)
TOPIC_CONFIGS = ["cleanup.policy", "retention.ms", "max.message.bytes", "message.timestamp.type"]


@dataclass
class Topic:
    pair: Pair
    name: str
    id: UUID = UNKNOWN_UUID

    def create(self, partitions: int = 2) -> "Topic":
        self.id = self.pair.require("CreateTopics", **self.creation(NumPartitions=partitions))["Topics"][0]["TopicId"]
        return self

    def fill(self) -> "Topic":
        """Writes offsets 0 to 3 of partition 0."""
        for timestamp in (RECORD_TIME_MS, RECORD_TIME_MS + 10):
            self.pair.require("Produce", **self.produce(batch(2, timestamp)))
        return self

    def entry(self, **fields: Any) -> list[Message]:
        """A request's array of topics, with this topic under each field name that some API or version uses."""
        return [{"Name": self.name, "Topic": self.name, "TopicName": self.name, "TopicId": self.id, **fields}]

    def partition(self, index: int = 0, **fields: Any) -> list[Message]:
        return self.entry(Partitions=[{"PartitionIndex": index, "Partition": index, **fields}])

    def resource(self, **fields: Any) -> list[Message]:
        return [{"ResourceType": TOPIC, "ResourceName": self.name, **fields}]

    def creation(self, **fields: Any) -> Message:
        return {"Topics": self.entry(**{"NumPartitions": -1, "ReplicationFactor": -1, **fields})}

    def deletion(self) -> Message:
        return {"TopicNames": [self.name], "Topics": [{"Name": self.name}], "TimeoutMs": TIMEOUT_MS}

    def produce(self, records: Batch, index: int = 0) -> Message:
        data = self.entry(PartitionData=[{"Index": index, "Records": [records]}])
        return {"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TopicData": data}

    def fetch(self, offset: int = 0, index: int = 0, max_bytes: int = 1 << 20) -> Message:
        return {"Topics": self.partition(index, FetchOffset=offset, PartitionMaxBytes=max_bytes)}

    def list_offsets(self, timestamp: int, index: int = 0) -> Message:
        return {"ReplicaId": -1, "Topics": self.partition(index, Timestamp=timestamp), "TimeoutMs": TIMEOUT_MS}

    def offset(self, timestamp: int, index: int = 0) -> int:
        return _listed_offset(self.pair.call("ListOffsets", **self.list_offsets(timestamp, index)))

    def await_unacknowledged(self) -> None:
        """Waits until Vltava's log ends where Kafka's does. A record sent with acks=0 shows only after its flush."""
        request = self.list_offsets(-1)
        expected = _listed_offset(self.pair.kafka.call("ListOffsets", 1, **request))
        self.pair.vltava.poll(lambda response: _listed_offset(response) >= expected, "ListOffsets", 1, **request)

    def compare_metadata(self) -> int:
        """Returns the number of partitions."""
        (topic,) = self.pair.call("Metadata", Topics=[{"Name": self.name}], AllowAutoTopicCreation=False)["Topics"]
        if topic["Partitions"]:
            self.id = topic["TopicId"]
            self.pair.call("DescribeConfigs", Resources=self.resource(ConfigurationKeys=TOPIC_CONFIGS))
        return len(topic["Partitions"])

    def compare_log(self, index: int = 0, start: int | None = None) -> None:
        request = self.fetch(self.offset(-2, index) if start is None else start, index)
        for isolation_level in (0, 1):
            self.pair.call("Fetch", **request, IsolationLevel=isolation_level)

    def compare(self) -> None:
        for index in range(self.compare_metadata()):
            self.compare_log(index)
            self.pair.call("DescribeProducers", Topics=self.entry(PartitionIndexes=[index]))


@dataclass
class Member:
    """A member of a group under either protocol. Before it joins, it is a client that only commits offsets."""

    pair: Pair
    group: str
    topic: Topic
    instance: str | None = None
    id: str = ""
    #: The generation or the member epoch.
    epoch: int = -1
    assigned: list[Message] = field(default_factory=list)

    def identity(self) -> Message:
        return {
            "GroupId": self.group, "MemberId": self.id, "GroupInstanceId": self.instance, "InstanceId": self.instance,
            "GenerationId": self.epoch, "GenerationIdOrMemberEpoch": self.epoch, "MemberEpoch": self.epoch,
        }

    def join(self) -> Message:
        subscription = b"\0\0" + schema("ConsumerProtocolSubscription", 0).encode({"Topics": [self.topic.name]})
        return self.identity() | {
            "SessionTimeoutMs": LONG_MS, "RebalanceTimeoutMs": LONG_MS, "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": subscription}],
        }

    def sync(self) -> Message:
        partitions = {"AssignedPartitions": self.topic.entry(Partitions=[0, 1])}
        assignment = b"\0\0" + schema("ConsumerProtocolAssignment", 0).encode(partitions)
        return self.identity() | {
            "ProtocolType": "consumer", "ProtocolName": "range",
            "Assignments": [{"MemberId": self.id, "Assignment": assignment}],
        }

    def leave(self) -> Message:
        return self.identity() | {"Members": [self.identity()]}

    def commit(self, offset: int = 3, index: int = 0) -> Message:
        return self.identity() | {"Topics": self.topic.partition(index, CommittedOffset=offset, CommittedMetadata="m")}

    def fetch_offsets(self) -> Message:
        group = self.identity() | {"MemberId": self.id or None, "Topics": self.topic.entry(PartitionIndexes=[0, 1])}
        return group | {"Groups": [group]}

    def delete_offset(self) -> Message:
        return {"GroupId": self.group, "Topics": self.topic.partition()}

    def first_heartbeat(self) -> Message:
        return self.identity() | {
            "MemberId": self.id or "member", "MemberEpoch": 0, "RebalanceTimeoutMs": LONG_MS,
            "SubscribedTopicNames": [self.topic.name], "TopicPartitions": [],
        }

    def heartbeat(self) -> Message:
        return self.identity() | {"TopicPartitions": self.assigned}

    def on_join(self, response: Message) -> "Member":
        self.id, self.epoch = response["MemberId"], response["GenerationId"]
        return self

    def on_heartbeat(self, response: Message) -> "Member":
        if response["ErrorCode"] == 0:
            self.id, self.epoch = response["MemberId"], response["MemberEpoch"]
            if response["Assignment"]:
                self.assigned = response["Assignment"]["TopicPartitions"]
        return self

    def pending(self) -> "Member":
        """Obtains a member id (KIP-394)."""
        return self.on_join(self.pair.call("JoinGroup", **self.join()))

    def joined(self) -> "Member":
        # Version 3 is the last that admits a dynamic member in one request.
        return self.on_join(self.pair.require("JoinGroup", None if self.instance else 3, **self.join()))

    def stable(self) -> "Member":
        self.pair.require("SyncGroup", **self.joined().sync())
        return self

    def consuming(self) -> "Member":
        """Joins with the consumer protocol (KIP-848)."""
        return self.on_heartbeat(self.pair.require("ConsumerGroupHeartbeat", **self.first_heartbeat()))

    def committed(self) -> "Member":
        self.pair.require("OffsetCommit", **self.commit(2))
        return self

    def compare(self) -> None:
        self.pair.call("DescribeGroups", Groups=[self.group])
        if "ConsumerGroupDescribe" in self.pair.versions:
            self.pair.call("ConsumerGroupDescribe", GroupIds=[self.group])
        self.pair.call("OffsetFetch", 9, Groups=[{"GroupId": self.group, "Topics": None}], RequireStable=True)


@dataclass
class Producer:
    """An idempotent producer; transactional if it has a name."""

    pair: Pair
    name: str | None
    topic: Topic
    id: int = -1
    epoch: int = -1
    sequence: int = 0

    def identity(self) -> Message:
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch}

    def init(self) -> Message:
        return self.identity() | {"TransactionTimeoutMs": LONG_MS}

    def add_partition(self, index: int = 0, verify_only: bool = False) -> Message:
        transaction = self.identity() | {"Topics": self.topic.entry(Partitions=[index]), "VerifyOnly": verify_only}
        return {"V3AndBelow" + name: value for name, value in transaction.items()} | {"Transactions": [transaction]}

    def produce(self) -> Message:
        records = batch(ProducerId=self.id, ProducerEpoch=self.epoch, BaseSequence=self.sequence,
                        Attributes=TRANSACTIONAL if self.name else 0)
        return self.topic.produce(records) | {"TransactionalId": self.name}

    def on_epoch(self, response: Message) -> "Producer":
        """Takes the new epoch, if any, from an InitProducerId or EndTxn response."""
        if response["ErrorCode"] == 0 and "ProducerId" in response:
            self.id, self.epoch, self.sequence = response["ProducerId"], response["ProducerEpoch"], 0
        return self

    def initialized(self) -> "Producer":
        return self.on_epoch(self.pair.require("InitProducerId", **self.init()))

    def written(self, v2: bool = False) -> "Producer":
        """Writes one batch. With `v2`, the broker adds the partition to the transaction (KIP-890)."""
        if self.name and not v2:
            self.pair.require("AddPartitionsToTxn", 3, **self.add_partition())
        self.pair.require("Produce", 12 if v2 else 11, **self.produce())
        self.sequence += 2
        return self

    def ended(self, commit: bool, v2: bool = False) -> "Producer":
        return self.on_epoch(self.pair.require("EndTxn", 5 if v2 else 4, **self.identity(), Committed=commit))

    def compare(self) -> None:
        if self.name is not None:
            self.pair.call("DescribeTransactions", TransactionalIds=[self.name])


def _listed_offset(response: Message) -> int:
    return int(response["Topics"][0]["Partitions"][0]["Offset"])
