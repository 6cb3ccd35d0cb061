"""Compares two responses field by field, up to what two Kafka clusters would not agree on either."""

import re
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from batches import CONTROL, STARTED_MS
from message_schemas import ZERO_UUID, Message

#: A path, Kafka's value and Vltava's value.
Difference = tuple[str, object, object]

ERROR_SOURCE = Path(__file__).resolve().parents[2] / "crates/types/src/error_code.rs"
ERROR_NAMES = {int(code): name for code, name in re.findall(r'= (-?\d+), "(\w+)";', ERROR_SOURCE.read_text())}
ERROR_NAMES[136] = "CONTROLLER_ID_NOT_REGISTERED"

#: Text for people.
PROSE = {"ErrorMessage", "AcknowledgeErrorMessage", "BatchIndexErrorMessage", "Documentation", "StatusDetail"}

#: Values that depend on the machine or on the metadata log. Only their sign is compared.
MEASURED = re.compile(
    r".*\.(TotalBytes|UsableBytes|FinalizedFeaturesEpoch)|DescribeQuorum\..*\.(LeaderEpoch|HighWatermark|LogEndOffset)"
)

#: Fields whose values a cluster generates, and the kind of identifier in each.
GENERATED = {
    "TopicId": "topic", "ProducerId": "producer", "ProducerIdFilters": "producer", "V3AndBelowProducerId": "producer",
    "MemberId": "member", "Leader": "member", "SessionId": "session", "ClusterId": "cluster", "Port": "port",
    "LogDir": "directory", "Path": "directory",
}

#: The elements of an array are matched by the first of these fields that they have; their order is not compared.
ELEMENT_KEYS = (
    "Name", "Topic", "TopicName", "ResourceName", "GroupId", "TransactionalId", "Key", "ApiKey", "Feature", "MemberId",
    "PartitionIndex", "Partition", "PartitionId", "Index", "BaseOffset", "FirstOffset", "ProducerId", "TopicId",
    "NodeId", "BrokerId", "ReplicaId", "User", "Mechanism", "EntityType", "SubtopologyId", "StatusCode",
)

#: Arrays of primitives that are sets.
SETS = {"Partitions", "SubscribedTopicNames", "UnknownStateFilters", "IsrNodes"}


class Identifiers:
    """A one-to-one map between the identifiers that the two clusters generate. Tests use Kafka's."""

    def __init__(self) -> None:
        self.to_vltava: dict[tuple[str, object], object] = {}
        self.to_kafka: dict[tuple[str, object], object] = {}

    def agree(self, kind: str, kafka: object, vltava: object) -> bool:
        """Whether the two name the same thing. Two identifiers that are both new do from now on."""
        unset = (None, "", -1, ZERO_UUID) if kind == "producer" else (None, "", -1, 0, ZERO_UUID)
        is_new = (kind, kafka) not in self.to_vltava and (kind, vltava) not in self.to_kafka
        if is_new and kafka not in unset and vltava not in unset:
            self.to_vltava[kind, kafka] = vltava
            self.to_kafka[kind, vltava] = kafka
        return self.to_vltava.get((kind, kafka), kafka) == vltava

    def translate(self, value: Any, name: str = "") -> Any:
        """A request for Kafka with Vltava's identifiers."""
        if isinstance(value, dict):
            return {member: self.translate(inner, member) for member, inner in value.items()}
        if isinstance(value, list):
            return [self.translate(element, name) for element in value]
        return self.to_vltava.get((GENERATED[name], value), value) if name in GENERATED else value


def differences(ids: Identifiers, path: str, kafka: Any, vltava: Any) -> Iterator[Difference]:
    """`path` begins with the API's name."""
    name = path.rpartition(".")[2]
    if isinstance(kafka, dict) and isinstance(vltava, dict):
        yield from _struct_differences(ids, path, kafka, vltava)
    elif isinstance(kafka, list) and isinstance(vltava, list) and any(isinstance(x, dict) for x in kafka + vltava):
        yield from _array_differences(ids, path, kafka, vltava)
    elif name in GENERATED:
        if not ids.agree(GENERATED[name], kafka, vltava):
            yield path, kafka, vltava
    elif kafka != vltava and name not in PROSE:
        kafka, vltava = _normalize(path, name, kafka), _normalize(path, name, vltava)
        if kafka != vltava:
            yield path, kafka, vltava


def errors(value: Any) -> set[str]:
    """The names of the errors anywhere in a response."""
    if isinstance(value, list):
        return set().union(*map(errors, value))
    if not isinstance(value, dict):
        return set()
    own = {ERROR_NAMES[code] for name, code in value.items() if name.endswith("ErrorCode") and code}
    return own | errors(list(value.values()))


def outcome(value: Any) -> str:
    """The errors in a response or in a part of one, as one string."""
    return ",".join(sorted(errors(value))) or "NONE"


def drop_unstable_aborts(partition: Message) -> None:
    """Kafka also lists aborted transactions that begin after the last stable offset, although it sends none of them."""
    if aborted := partition.get("AbortedTransactions"):
        aborted[:] = [each for each in aborted if each["FirstOffset"] < partition["LastStableOffset"]]


def reduce_to_deliveries(partition: Message) -> None:
    """Keeps what a consumer delivers of a ShareFetch response's partition: a range for each record, and their batches.

    Kafka also acquires markers, sends batches that it has not acquired, and divides ranges as they were first acquired.
    """
    def offsets(batch: Message) -> range:
        return range(batch["BaseOffset"], batch["BaseOffset"] + batch["LastOffsetDelta"] + 1)

    markers = {batch["BaseOffset"] for batch in partition["Records"] if batch["Attributes"] & CONTROL}
    partition["AcquiredRecords"] = [
        each | {"FirstOffset": offset, "LastOffset": offset} for each in partition["AcquiredRecords"]
        for offset in range(each["FirstOffset"], each["LastOffset"] + 1) if offset not in markers
    ]
    delivered = {each["FirstOffset"] for each in partition["AcquiredRecords"]}
    partition["Records"] = [batch for batch in partition["Records"] if not delivered.isdisjoint(offsets(batch))]


def _struct_differences(ids: Identifiers, path: str, kafka: Message, vltava: Message) -> Iterator[Difference]:
    # Different error codes explain every other difference in the struct.
    for name in kafka if kafka.get("ErrorCode") == vltava.get("ErrorCode") else ["ErrorCode"]:
        yield from differences(ids, f"{path}.{name}", kafka[name], vltava[name])


def _array_differences(
    ids: Identifiers, path: str, kafka: list[Message], vltava: list[Message]
) -> Iterator[Difference]:
    name = next((name for name in ELEMENT_KEYS if name in (kafka or vltava)[0]), "")
    matched: dict[object, tuple[list[Message], list[Message]]] = defaultdict(lambda: ([], []))
    for element in kafka:
        matched[element.get(name)][0].append(element)
    for element in vltava:
        key = element.get(name)
        matched[ids.to_kafka.get((GENERATED.get(name, ""), key), key)][1].append(element)
    for key, sides in matched.items():
        # Configs, features and APIs have fixed names, by which the list of intended differences refers to them.
        inner = f"{path}[{key}]" if path.endswith(("Configs", "Features", "ApiKeys")) else path
        if len(sides[0]) != len(sides[1]):
            expected, actual = (" ".join(map(outcome, side)) or "absent" for side in sides)
            yield inner, expected, actual
            continue
        for side in sides:
            if len(side) > 1:
                side.sort(key=lambda element: (element.get("ResourceType"), outcome(element)))
        for left, right in zip(*sides, strict=True):
            yield from differences(ids, inner, left, right)


def _normalize(path: str, name: str, value: Any) -> object:
    if name.endswith("ErrorCode"):
        return ERROR_NAMES[value]
    if name in SETS and isinstance(value, list):
        return sorted(value)
    if name.endswith(("Timestamp", "TimeMs")) and STARTED_MS <= value <= time.time() * 1000 + 1:
        return "the broker's time"
    if MEASURED.fullmatch(path) and value >= 0:
        return "not negative"
    return value
