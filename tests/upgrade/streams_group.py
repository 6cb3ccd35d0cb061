"""Writes the data of a killed broker with a stable streams group (KIP-1071) of two members.

The archive also holds the release's description of the group. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.streams_group upgrade/<release>-streams-group.tar.gz
"""

import json
import struct
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.commands import vltava
from harness.processes import Broker, wait_for
from harness.startup import command
from harness.wire import Reader, compact_string
from performance.growth import requests
from performance.growth.requests import check, compact_array, int32, retried

from . import archives
from .all_features import TIMEOUT_MS, Installation

GROUP, MEMBERS, PARTITIONS = "totals", ("first", "second"), 2
INPUT, REPARTITION, CHANGELOG = "sales", "totals-by-shop-repartition", "totals-sums-changelog"
TOPOLOGY_EPOCH, COMMITTED_OFFSET = 3, 7
CHANGELOG_CONFIGS = {"cleanup.policy": "compact"}
ROLES = ("active", "standby", "warmup")
NO_TAGS, NULL, PRESENT = b"\0", b"\0", b"\1"

#: The partitions of each subtopology.
Tasks = dict[str, list[int]]


class StreamsGroup(Installation):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.description_file = directory / "description.json"
        self.broker.settings |= {
            "group.streams.session.timeout.ms": str(TIMEOUT_MS),
            "group.streams.max.session.timeout.ms": str(TIMEOUT_MS),
            "group.streams.initial.rebalance.delay.ms": "0",
            "group.streams.assignment.interval.ms": "0",
        }


@dataclass
class Member:
    """A stream thread in a process of its own. It takes and releases tasks at once."""

    broker: Broker
    id: str
    epoch: int = 0
    tasks: dict[str, Tasks] = field(default_factory=lambda: {role: {} for role in ROLES})

    def heartbeat(self, changelog: str = CHANGELOG) -> None:
        body = compact_string(GROUP) + compact_string(self.id) + int32(self.epoch) + int32(-1)
        body += NULL + compact_string(f"rack-{self.id}") + int32(TIMEOUT_MS)
        body += topology(changelog) if self.epoch == 0 else b"\xff"
        body += b"".join(encode_tasks(self.tasks[role]) for role in ROLES) + compact_string(f"process-{self.id}")
        body += PRESENT + compact_string(f"{self.id}.example") + struct.pack(">H", 7070) + NO_TAGS
        body += encode_pairs({"zone": self.id}) + NULL + NULL + b"\0" + NO_TAGS
        with self.broker.connect(30) as connection:
            reader = connection.call(requests.STREAMS_GROUP_HEARTBEAT, 0, body, flexible=True)
        reader.int32()
        check(reader.int16())
        reader.compact_string(), reader.compact_string()
        self.epoch, _intervals_and_lag = reader.int32(), reader.take(12)
        _statuses = structs(reader, lambda: (reader.int8(), reader.compact_string()))
        if not reader.data.startswith(NULL, reader.at):
            self.tasks = {role: read_tasks(reader) for role in ROLES}

    def commit(self, offset: int) -> None:
        """Commits in partition 0 of the input."""
        partition = struct.pack(">iqi", 0, offset, -1) + NULL + NO_TAGS
        body = compact_string(GROUP) + int32(self.epoch) + compact_string(self.id) + NULL
        body += compact_array([compact_string(INPUT) + compact_array([partition]) + NO_TAGS]) + NO_TAGS
        with self.broker.connect(30) as connection:
            reader = connection.call(requests.OFFSET_COMMIT, 9, body, flexible=True)
        reader.int32(), reader.uvarint(), reader.compact_string(), reader.uvarint(), reader.int32()
        check(reader.int16())


def topology(changelog: str) -> bytes:
    """Subtopology 0 repartitions the input, and subtopology 1 aggregates that in a store."""
    def names(*topics: str) -> bytes:
        return compact_array(map(compact_string, topics))

    def internal(topic: str, configs: dict[str, str]) -> bytes:
        return compact_array([compact_string(topic) + struct.pack(">ih", 0, 1) + encode_pairs(configs) + NO_TAGS])

    none = compact_array([])
    first = compact_string("0") + names(INPUT) + none + none + names(REPARTITION) + none + none
    second = compact_string("1") + none + none + internal(changelog, CHANGELOG_CONFIGS) + none
    second += internal(REPARTITION, {}) + none
    return PRESENT + int32(TOPOLOGY_EPOCH) + compact_array([first + NO_TAGS, second + NO_TAGS]) + NO_TAGS


def encode_pairs(pairs: dict[str, str]) -> bytes:
    return compact_array(compact_string(key) + compact_string(value) + NO_TAGS for key, value in pairs.items())


def encode_tasks(tasks: Tasks) -> bytes:
    return compact_array(compact_string(key) + compact_array(map(int32, ids)) + NO_TAGS for key, ids in tasks.items())


def tagged(reader: Reader, value: Any) -> Any:
    """Skips the tagged fields after a struct that has been read."""
    reader.tags()
    return value


def structs(reader: Reader, read: Callable[[], Any]) -> list[Any]:
    return list(reader.compact_array(lambda: tagged(reader, read())))


def read_tasks(reader: Reader) -> Tasks:
    return dict(structs(reader, lambda: (reader.compact_string(), sorted(reader.compact_array(reader.int32)))))


def describe(broker: Broker) -> dict[str, Any]:
    """The group as StreamsGroupDescribe has it."""
    body = compact_array([compact_string(GROUP)]) + b"\0" + NO_TAGS
    with broker.connect(30) as connection:
        reader = connection.call(requests.STREAMS_GROUP_DESCRIBE, 0, body, flexible=True)
    text, number = reader.compact_string, reader.int32

    def pairs() -> dict[str, str]:
        return dict(structs(reader, lambda: (text(), text())))

    def internal_topics() -> dict[str, Any]:
        return dict(structs(reader, lambda: (text(), [number(), reader.int16(), pairs()])))

    def subtopology() -> tuple[str, dict[str, Any]]:
        return text(), {"sources": reader.compact_array(text), "sinks": reader.compact_array(text),
                        "changelogs": internal_topics(), "repartitions": internal_topics()}

    def assignment() -> Any:
        return tagged(reader, {role: read_tasks(reader) for role in ROLES})

    def member() -> tuple[str, dict[str, Any]]:
        member_id = text()
        fields = {"epoch": number(), "instance": text(), "rack": text(), "client": text(), "host": text(),
                  "topology_epoch": number(), "process": text()}
        fields["endpoint"] = tagged(reader, [text(), reader.int16()]) if reader.int8() > 0 else None
        fields["tags"] = pairs()
        for _offsets in ("current", "end"):
            structs(reader, lambda: (text(), reader.take(12)))
        return member_id, fields | {"assignment": assignment(), "target": assignment(), "is_classic": reader.int8()}

    number(), reader.uvarint()
    check(reader.int16())
    text(), text()
    group = {"state": text(), "epoch": number(), "assignment_epoch": number()}
    assert reader.int8() > 0, "the group has no topology"
    group |= tagged(reader, {"topology_epoch": number(), "subtopologies": dict(structs(reader, subtopology))})
    return group | {"members": dict(structs(reader, member))}


def wait_stable(members: Iterable[Member]) -> None:
    """Sends heartbeats until all members have their target assignments."""
    first, *others = members

    def is_stable() -> bool:
        for member in (first, *others):
            retried(member.heartbeat)
        return describe(first.broker)["state"] == "Stable"

    wait_for("a stable group", is_stable)


def fill(old: StreamsGroup) -> None:
    command(old.broker, "topics", "create", INPUT, "--partitions", str(PARTITIONS))
    vltava(old.cluster, "kafka-configs", "--alter", "--entity-type", "groups", "--entity-name", GROUP,
           "--add-config", "streams.num.standby.replicas=1")
    with old.broker.connect() as connection:
        retried(lambda: requests.find_coordinator(connection, GROUP))
    members = [Member(old.broker, name) for name in MEMBERS]
    wait_stable(members)
    next(member for member in members if 0 in member.tasks["active"].get("0", [])).commit(COMMITTED_OFFSET)
    old.description_file.write_text(json.dumps(describe(old.broker), indent=2))


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", "description.json"]) as root:
        old = StreamsGroup(root)
        try:
            old.cluster.start()
            fill(old)
        finally:
            old.cluster.destroy()


if __name__ == "__main__":
    main()
