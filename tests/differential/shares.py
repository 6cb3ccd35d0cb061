"""A member of a share group that exists in both clusters: its requests, and the visible state of its group."""

from dataclasses import dataclass
from typing import Any

from compare import errors
from endpoint import GROUP
from message_schemas import Message
from pair import Pair
from resources import Topic

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
BATCH_OPTIMIZED, RECORD_LIMIT = 0, 1
OPEN, CLOSE = 0, -1
#: For a fetch that must find records. Kafka sometimes misses a wake-up, and delivers only when this has passed.
WAIT_MS = 5000
#: For a fetch that may find nothing. A loaded share partition delivers what it has even if this has passed.
SHORT_WAIT_MS = 100

#: The first offset, the last offset, and one type for all offsets or one for each.
Acknowledgement = tuple[int, ...]


@dataclass
class Worker:
    pair: Pair
    group: str
    topic: Topic
    id: str = "worker"
    epoch: int = 0
    #: The epoch of the share session's next request.
    session_epoch: int = OPEN
    partition: int = 0

    def heartbeat(self) -> Message:
        topics = None if self.epoch else [self.topic.name]
        return {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": self.epoch, "SubscribedTopicNames": topics}

    def acknowledge(self, *batches: Acknowledgement) -> Message:
        encoded = [{"FirstOffset": each[0], "LastOffset": each[1], "AcknowledgeTypes": each[2:]} for each in batches]
        return {
            "GroupId": self.group, "MemberId": self.id, "ShareSessionEpoch": self.session_epoch,
            "IsRenewAck": any(RENEW in each[2:] for each in batches),
            "Topics": self.topic.partition(self.partition, AcknowledgementBatches=encoded),
        }

    def fetch(self, *batches: Acknowledgement) -> Message:
        request = self.acknowledge(*batches)
        limits = {"MaxWaitMs": SHORT_WAIT_MS, "MinBytes": 1, "MaxRecords": 500, "BatchSize": 500}
        return request | ({"MaxBytes": 0} if request["IsRenewAck"] else limits)

    def alter_offsets(self, offset: int = 0, partitions: int = 2) -> Message:
        offsets = [{"PartitionIndex": index, "StartOffset": 0 if index else offset} for index in range(partitions)]
        return {"GroupId": self.group, "Topics": self.topic.entry(Partitions=offsets)}

    def describe_offsets(self) -> Message:
        return {"Groups": [{"GroupId": self.group, "Topics": self.topic.entry(Partitions=[self.partition])}]}

    def delete_offsets(self) -> Message:
        return {"GroupId": self.group, "Topics": self.topic.entry()}

    def send(self, api: str, request: Message, version: int | None = None, **fields: Any) -> Message:
        """Sends a request of the share session, and follows its epoch."""
        request = request | fields
        response = self.pair.call(api, version, **request)
        if response["ErrorCode"] == 0:
            self.session_epoch = request["ShareSessionEpoch"] + 1
        return response

    def take(self, count: int = 500, **fields: Any) -> dict[int, int]:
        """Waits for records. Returns the delivery count of each acquired offset."""
        return acquired(self.send("ShareFetch", self.fetch() | {"MaxRecords": count, "MaxWaitMs": WAIT_MS} | fields))

    def configured(self, configs: dict[str, str]) -> "Worker":
        entries = [{"Name": name, "Value": value} for name, value in configs.items()]
        resource = {"ResourceType": GROUP, "ResourceName": self.group, "Configs": entries}
        self.pair.require("IncrementalAlterConfigs", Resources=[resource])
        return self

    def positioned(self, offset: int = 0, partitions: int = 2) -> "Worker":
        """Creates the group's share partitions. After a first heartbeat, Kafka would do so in the background."""
        self.pair.require("AlterShareGroupOffsets", **self.alter_offsets(offset, partitions))
        return self

    def joined(self) -> "Worker":
        self.epoch = self.pair.require("ShareGroupHeartbeat", **self.heartbeat())["MemberEpoch"]
        return self

    def left(self) -> "Worker":
        self.pair.require("ShareGroupHeartbeat", **self.heartbeat() | {"MemberEpoch": -1})
        return self

    def holding(self, count: int = 2) -> "Worker":
        assert len(self.take(count)) == count
        return self

    def acknowledged(self, *batches: Acknowledgement, **fields: Any) -> "Worker":
        assert not errors(self.send("ShareAcknowledge", self.acknowledge(*batches), **fields))
        return self

    def closed(self) -> "Worker":
        return self.acknowledged(ShareSessionEpoch=CLOSE, Topics=[])

    def other(self, member_id: str = "other") -> "Worker":
        return Worker(self.pair, self.group, self.topic, member_id)

    def progress(self) -> Message:
        """The partition's entry in DescribeShareGroupOffsets."""
        (group,) = self.pair.require("DescribeShareGroupOffsets", **self.describe_offsets())["Groups"]
        return group["Topics"][0]["Partitions"][0]

    def compare(self) -> None:
        self.pair.call("ShareGroupDescribe", GroupIds=[self.group])
        self.pair.call("DescribeShareGroupOffsets", Groups=[{"GroupId": self.group, "Topics": None}])


def acquired(response: Message) -> dict[int, int]:
    """The delivery count of each offset in a ShareFetch response for one partition."""
    return {
        offset: each["DeliveryCount"]
        for topic in response["Responses"] for partition in topic["Partitions"] for each in partition["AcquiredRecords"]
        for offset in range(each["FirstOffset"], each["LastOffset"] + 1)
    }
