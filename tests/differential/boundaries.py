"""The boundary values of every field of a request, derived from its schema."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from batches import HEADER_FIELDS
from resources import UNKNOWN_UUID
from message_schemas import NUMBERS, ZERO_UUID, Field, Message, schema

#: Makes a field's value from its value in a valid request and from a name that nothing has yet.
Maker = Callable[[Any, str], Any]

MAX_STRING_BYTES = 32_767
MAX_TOPIC_NAME = 249

BATCH = Field("Records", "struct", children=tuple(Field(name, kind) for name, kind in HEADER_FIELDS.items()))
#: The one field of the request header that handlers see.
CLIENT_ID = Field("ClientId", "string")

#: Values with a meaning of their own, beyond those that every number gets.
SPECIAL_NUMBERS = {
    "Timestamp": [-3, -4, -5, -6, -7],
    "ResourceType": [4, 8, 16, 32],
    "ResourceTypes": [4, 8, 16, 32],
    "ConfigOperation": [3, 4],
    "UpgradeType": [3, 4],
    "Iterations": [4095, 16_384, 16_385],
    "FetchOffset": [4, 5],
    "Attributes": [5, 0x08, 0x10, 0x20, 0x40],
}


@dataclass(frozen=True)
class Boundary:
    """One value of one field. In an array, the first element is changed."""

    path: tuple[Field, ...]
    name: str
    make: Maker

    def __str__(self) -> str:
        names: list[str] = []
        for parent, field in zip((None, *self.path), self.path, strict=False):
            if parent is None or parent.type == "struct":
                names.append(field.name)
            elif field.type != "struct":
                names[-1] += "[0]"
        return f"{'.'.join(names)}={self.name}"

    def apply(self, request: Message, unused_name: str) -> Message:
        def change(parent: str, value: Any, path: tuple[Field, ...]) -> Any:
            if not path:
                return self.make(value, unused_name)
            field = path[0]
            if parent == "struct":
                members = value or {}
                return members | {field.name: change(field.type, members.get(field.name, field.default), path[1:])}
            first, *others = value or [field.default]
            return [change(field.type, first, path[1:]), *others]

        return dict(change("struct", request, self.path))


def boundaries(api: str, version: int) -> Iterator[Boundary]:
    request = schema(api + "Request", version)

    def walk(path: tuple[Field, ...], flexible: bool) -> Iterator[Boundary]:
        field = path[-1]
        yield from (Boundary(path, name, make) for name, make in _values(field, flexible).items())
        for child in (BATCH,) if field.type == "records" else field.children:
            yield from walk((*path, child), flexible)

    for member in request.body.children:
        yield from walk((member,), request.flexible)
    if api in ("ApiVersions", "JoinGroup", "ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "StreamsGroupHeartbeat"):
        yield from walk((CLIENT_ID,), False)


def _values(field: Field, flexible: bool) -> dict[str, Maker]:
    if field.type == "bool":
        return _constants(false=False, true=True)
    if field.type == "uint16":
        return _constants(min=0, max=65_535)
    if field.type == "float64":
        return _constants(**{text: float(text) for text in ("-1", "0", "0.5", "1", "1e19", "inf", "nan")})
    if field.type in NUMBERS:
        limit = 1 << (8 * NUMBERS[field.type].size - 1)
        # Whether a timeout of a millisecond or two expires is a race.
        small = [-1, 0] if field.name.endswith("TimeoutMs") else [-2, -1, 0, 1, 2]
        numbers = {str(number): number for number in small + SPECIAL_NUMBERS.get(field.name, [])}
        return _constants(min=-limit, max=limit - 1, **numbers)
    if field.type == "uuid":
        return _constants(zero=ZERO_UUID, metadata=UUID(int=1), unknown=UNKNOWN_UUID, max=UUID(int=2**128 - 1))
    if field.type == "string":
        return _strings(field, flexible)
    if field.type == "array":
        element = field.children[0].default
        return _constants(null=None, empty=[]) | {"twice": lambda valid, _: (valid or [element]) * 2}
    if field.type == "struct":
        return _constants(null=None) if field.nullable else {}
    values = _constants(null=None, empty=b"", short=b"\xff", long=b"\xff" * 70_000)
    return values | {"twice": lambda valid, _: valid * 2}


def _strings(field: Field, flexible: bool) -> dict[str, Maker]:
    values = _constants(null=None, empty="", blank=" ") | {
        "unknown": lambda _, name: name,
        "unicode": lambda _, name: name + "/\0ř🌊",
        "non-utf-8": lambda _, name: name + "\udcff\udcc3",
        "longest": lambda _, name: name.ljust(MAX_STRING_BYTES, "x"),
    }
    if flexible:
        values["too-long"] = lambda _, name: name.ljust(MAX_STRING_BYTES + 1, "x")
    if field.entity == "topicName":
        values |= _constants(dots="..", metadata="__cluster_metadata")
        values["longest-topic"] = lambda _, name: name.ljust(MAX_TOPIC_NAME, "x")
        values["too-long-topic"] = lambda _, name: name.ljust(MAX_TOPIC_NAME + 1, "x")
    return values


def _constants(**values: object) -> dict[str, Maker]:
    def constant(value: object) -> Maker:
        return lambda _valid, _name: value

    return {name: constant(value) for name, value in values.items()}
