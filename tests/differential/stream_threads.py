"""A member of a streams group that exists in both clusters: its requests, and the visible state of its group."""

from dataclasses import dataclass, field
from typing import Any

from message_schemas import Message
from pair import Pair
from resources import LONG_MS, Topic

ROLES = ("ActiveTasks", "StandbyTasks", "WarmupTasks")


@dataclass
class StreamThread:
    pair: Pair
    group: str
    topic: Topic
    subtopologies: list[Message]
    id: str = "thread"
    instance: str | None = None
    epoch: int = 0
    tasks: Message = field(default_factory=lambda: {role: [] for role in ROLES})

    def identity(self) -> Message:
        return {
            "GroupId": self.group, "MemberId": self.id, "InstanceId": self.instance, "GroupInstanceId": self.instance,
            "MemberEpoch": self.epoch, "GenerationId": self.epoch, "GenerationIdOrMemberEpoch": self.epoch,
        }

    def heartbeat(self) -> Message:
        first = {
            "RebalanceTimeoutMs": LONG_MS, "ProcessId": f"process-of-{self.instance or self.id}",
            "Topology": {"Epoch": 1, "Subtopologies": self.subtopologies},
        }
        return self.identity() | self.tasks | {"EndpointInformationEpoch": -1} | ({} if self.epoch else first)

    def commit(self, index: int = 0) -> Message:
        return self.identity() | {"Topics": self.topic.partition(index, CommittedOffset=3)}

    def beat(self, **fields: Any) -> Message:
        """Sends a heartbeat, and takes the epoch and the tasks of its response."""
        response = self.pair.call("StreamsGroupHeartbeat", **self.heartbeat() | fields)
        if response["ErrorCode"] == 0:
            self.epoch = response["MemberEpoch"]
            self.tasks = {role: response[role] for role in ROLES} if response["ActiveTasks"] is not None else self.tasks
        return response

    def joined(self, **fields: Any) -> "StreamThread":
        response = self.beat(**fields)
        assert response["ErrorCode"] == 0, response
        return self

    def left(self, epoch: int = -1) -> "StreamThread":
        self.pair.require("StreamsGroupHeartbeat", **self.identity() | {"MemberEpoch": epoch})
        return self

    def other(self, member_id: str = "other", instance: str | None = None) -> "StreamThread":
        return StreamThread(self.pair, self.group, self.topic, self.subtopologies, member_id, instance)

    def compare(self) -> None:
        self.pair.call("StreamsGroupDescribe", GroupIds=[self.group])
        self.pair.call("OffsetFetch", 9, Groups=[{"GroupId": self.group, "Topics": None}], RequireStable=True)


def subtopology(name: str, *sources: str, **fields: Any) -> Message:
    return {"SubtopologyId": name, "SourceTopics": list(sources), **fields}


def internal(name: str, **fields: Any) -> list[Message]:
    return [{"Name": name, **fields}]
