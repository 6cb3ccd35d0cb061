"""A share group and its members, driven one request at a time with the differential test's codec."""

import base64
import re
import uuid
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from confluent_kafka import Consumer, TopicPartition

from compare import errors
from endpoint import GROUP, Endpoint
from harness import wire
from harness.processes import Broker, Cluster, wait_for
from message_schemas import Message, schema
from shares import ACCEPT, CLOSE, OPEN, RECORD_LIMIT, RELEASE, RENEW, acquired

TIMEOUT_MS = 60_000
DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
ACCEPTS_DEAD_LETTERS = {"errors.deadletterqueue.group.enable": "true"}
#: The tagged fields that ask DescribeShareGroupOffsets for `Details`.
DETAILS_REQUEST = b"\1" + wire.uvarint(0x564C) + b"\0"


class Details(NamedTuple):
    """The records of a share partition by state, and why its dead letters are blocked."""

    waiting: int = 0
    in_flight: int = 0
    delayed: int = 0
    pending_dead_letters: int = 0
    dead_lettered: int = 0
    discarded: int = 0
    deleted: int = 0
    problem: str = ""


def connect(cluster: Cluster, broker: Broker) -> Endpoint:
    endpoint = Endpoint(cluster)
    endpoint.idle.append(broker.connect(TIMEOUT_MS / 1000))
    return endpoint


def require(cluster: Cluster, api: str, version: int, **request: Any) -> Message:
    """Sends a request to each running broker in turn until it succeeds, which finds its leader or coordinator."""
    responses: list[Message] = []

    def succeeds(broker: Broker) -> bool:
        endpoint = connect(cluster, broker)
        responses.append(endpoint.call(api, version, TimeoutMs=TIMEOUT_MS, **request))
        endpoint.disconnect()
        return "Connection" not in responses[-1] and not errors(responses[-1])

    try:
        wait_for(api, lambda: any(map(succeeds, cluster.running())), TIMEOUT_MS / 1000)
    except AssertionError as error:
        raise AssertionError(f"{api}: {responses[-3:]}") from error
    return responses[-1]


def place_topic(cluster: Cluster, name: str, replicas: Sequence[int] = (1,),
                configs: dict[str, str] | None = None) -> uuid.UUID:
    """Creates one partition, which the first replica leads."""
    topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [{"BrokerIds": replicas}]}
    created = require(cluster, "CreateTopics", 7, Topics=[topic | {"Configs": _entries(configs or {})}])
    cluster.wait_in_sync(name)
    return created["Topics"][0]["TopicId"]


def configure(cluster: Cluster, kind: int, name: str, configs: dict[str, str]) -> None:
    """Returns when every running broker has the configs."""
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": _entries(configs)}
    for broker in cluster.running():
        assert not errors(connect(cluster, broker).call("IncrementalAlterConfigs", 1, Resources=[resource]))


def _entries(configs: dict[str, str]) -> list[Message]:
    return [{"Name": name, "Value": value} for name, value in configs.items()]


class ShareGroup:
    """A group that reads a new topic of the same name from offset 0."""

    def __init__(self, cluster: Cluster, name: str = "jobs", replicas: Sequence[int] = (1,)) -> None:
        self.cluster, self.name, self.target = cluster, name, f"dlq.{name}"
        self.topic_id = place_topic(cluster, name, replicas)
        #: Keeps the members' connections open.
        self.members: list[Member] = []
        require(cluster, "FindCoordinator", 1, Key=name)
        self.reset(0)

    def configure(self, configs: dict[str, str]) -> None:
        configure(self.cluster, GROUP, self.name, configs)

    def copy_dead_letters(self) -> None:
        self.configure({DEAD_LETTER_TOPIC: self.target, "errors.deadletterqueue.copy.record.enable": "true"})

    def create_target(self, replicas: Sequence[int] = (1,), **configs: str) -> None:
        named = {name.replace("_", "."): value for name, value in configs.items()}
        place_topic(self.cluster, self.target, replicas, ACCEPTS_DEAD_LETTERS | named)

    def reset(self, offset: int) -> None:
        topics = [{"TopicName": self.name, "Partitions": [{"StartOffset": offset}]}]
        require(self.cluster, "AlterShareGroupOffsets", 0, GroupId=self.name, Topics=topics)

    def produce(self, *values: bytes, partition: int = 0) -> None:
        data = [{"Index": partition, "Records": wire.record_batch(list(values))}]
        require(self.cluster, "Produce", 9, Acks=-1, TopicData=[{"Name": self.name, "PartitionData": data}])

    def delete_records(self, before: int) -> None:
        require(self.cluster, "DeleteRecords", 2, Topics=[{"Name": self.name, "Partitions": [{"Offset": before}]}])

    def heartbeat(self, epoch: int = 0) -> Message:
        return require(self.cluster, "ShareGroupHeartbeat", 1, GroupId=self.name, MemberId="member", MemberEpoch=epoch,
                       SubscribedTopicNames=None if epoch else [self.name])

    def member(self, partition: int = 0) -> "Member":
        self.members.append(Member(self, partition))
        return self.members[-1]

    def drain(self, cluster: Cluster, expected: dict[int, int], released: Sequence[int] = ()) -> None:
        """The cluster must deliver exactly these offsets, with these counts. Accepts all but `released`."""
        self.cluster = cluster
        self.heartbeat()
        member = self.member()
        _, member.version = cluster.ask(wire.api_versions)[schema("ShareFetchRequest", 1).key]
        taken: dict[int, int] = {}
        response: Message = {}

        def has_all() -> bool:
            nonlocal response
            response = member.fetch(BatchSize=500, MaxBytes=1 << 20)
            taken.update(acquired(response))
            return not errors(response) and not acquired(response) and len(taken) >= len(expected)

        try:
            wait_for(f"the records of {self.name}", has_all)
        finally:
            assert taken == expected, (taken, errors(response))
        for offset in sorted(taken):
            member.acknowledge(offset, RELEASE if offset in released else ACCEPT)
        member.close()
        self.heartbeat(-1)

    def details(self) -> Details | None:
        """Of partition 0. None while its coordinator or its leader does not respond."""
        codec = schema("DescribeShareGroupOffsetsRequest", 1)
        topics = [{"TopicName": self.name, "Partitions": [0]}]
        body = codec.encode({"Groups": [{"GroupId": self.name, "Topics": topics}]})[:-1] + DETAILS_REQUEST
        with self.cluster.leader("__consumer_offsets").connect() as connection:
            reader = connection.call(codec.key, 1, body, flexible=True)
        _throttle, _groups, _id = reader.int32(), reader.uvarint(), reader.compact_string()
        if reader.uvarint() == 1:
            return None
        _name, _topic_id, _partitions = reader.compact_string(), reader.take(16), reader.uvarint()
        _position, lag, _error, _message = reader.take(16), reader.int64(), reader.int16(), reader.compact_string()
        if reader.uvarint() == 0:
            return None
        _tag, size = reader.uvarint(), reader.uvarint()
        *counts, _oldest = (reader.int64() for _ in range(8))
        assert sum(counts[:4]) == lag
        return Details._make([*counts, reader.take(size - 64).decode()])

    def await_details(self, problem: str = "^$", **counts: int) -> None:
        """Waits until the named counts are reached, the others are 0, and the problem matches a pattern."""
        expected, seen = Details()._asdict() | counts, []

        def matches() -> object:
            seen.append(now := self.details())
            return now and re.search(problem, now.problem) and now._replace(problem="")._asdict() == expected

        try:
            wait_for("the details", matches)
        except AssertionError as error:
            raise AssertionError(f"expected {counts} and {problem!r}, found {seen[-1:]}") from error

    def dead_letters(self) -> list[dict[str, Any]]:
        """All records of the dead-letter topic: "value", and the headers without their prefix."""
        consumer = Consumer({"bootstrap.servers": self.cluster.leader(self.target).address, "group.id": "reader",
                             "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 10})
        consumer.assign([TopicPartition(self.target, 0, 0)])
        letters = []
        while not (record := wait_for("a record or the end", lambda: consumer.consume(1, 1))[0]).error():
            headers = {name.removeprefix("__dlq.errors."): value.decode() for name, value in record.headers()}
            letters.append(headers | {"value": record.value()})
        consumer.close()
        return letters


class Member:
    """A share session for one partition, on its own connection to the leader."""

    #: Of its requests. Kafka 4.1 has only version 1.
    version = 2

    def __init__(self, group: ShareGroup, partition: int) -> None:
        self.group, self.partition, self.epoch = group, partition, OPEN
        # Kafka 4.1 accepts only this form.
        self.id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        self.endpoint = connect(group.cluster, group.cluster.leader(group.name, partition))

    def fetch(self, count: int = 500, **fields: Any) -> Message:
        limits = {"MaxRecords": count, "ShareAcquireMode": RECORD_LIMIT, "MaxWaitMs": 200}
        return self._send("ShareFetch", [], limits | fields)

    def begin_fetch(self, **fields: Any) -> Callable[[], Message]:
        """Sends a fetch that waits longer than any test. The result receives its response."""
        request = {"GroupId": self.group.name, "MemberId": self.id, "ShareSessionEpoch": self.epoch}
        self.epoch += 1
        return self.endpoint.begin("ShareFetch", 2, request | {"MaxWaitMs": 600_000, "MaxRecords": 1} | fields)

    def take(self, count: int = 500) -> dict[int, int]:
        """Waits for records. Returns the delivery count of each offset."""
        return wait_for("records", lambda: acquired(self.fetch(count)))

    def finds_nothing(self) -> bool:
        response = self.fetch()
        return not errors(response) and not acquired(response)

    def try_acknowledge(self, first: int, *types: int) -> set[str]:
        """Sends a type for each offset from `first` on. Returns the errors."""
        batch = {"FirstOffset": first, "LastOffset": first + len(types) - 1, "AcknowledgeTypes": types}
        return errors(self._send("ShareAcknowledge", [batch], {"IsRenewAck": RENEW in types}))

    def acknowledge(self, first: int, *types: int) -> None:
        assert not (found := self.try_acknowledge(first, *types)), found

    def process(self, *types: int) -> "Member":
        """Takes one record for each type, and acknowledges it with that."""
        self.acknowledge(min(self.take(len(types))), *types)
        return self

    def close(self) -> None:
        self.epoch = CLOSE
        assert not errors(self._send("ShareAcknowledge", [], {}))

    def _send(self, api: str, batches: list[Message], fields: Message) -> Message:
        partitions = [{"PartitionIndex": self.partition, "AcknowledgementBatches": batches}]
        response = self.endpoint.call(api, self.version, **{
            "GroupId": self.group.name, "MemberId": self.id, "ShareSessionEpoch": self.epoch,
            "ClientId": self.group.name, "Topics": [{"TopicId": self.group.topic_id, "Partitions": partitions}],
        } | fields)
        self.epoch += response["ErrorCode"] == 0
        return response
