"""Requests in which one array has very many entries, derived from the schemas."""

import itertools
import string
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from message_schemas import Field, Message, Schema, schema

#: Stands where the entries of a distinct array differ: at the end of a string, or as an int32.
MARK = b"####"
INDEXES = {"Index", "Partition", "PartitionIndex", "Partitions", "PartitionIndexes", "BrokerIds", "Replicas"}
#: Their elements do not count as entries.
REPLICA_LISTS = {"BrokerIds", "Replicas"}
LONG_STRING = "x" * 32_000

Path = tuple[Field, ...]


@dataclass(frozen=True)
class Encoded:
    """An array whose entries are encoded already."""

    count: int
    data: bytes


class Codec(Schema):
    """Also encodes `Encoded`."""

    def _encode(self, field: Field, value: Any) -> bytes:
        if isinstance(value, Encoded):
            return self._encode_length(field, value.count) + value.data
        return super()._encode(field, value)

    def encode_entry(self, array: Field, entry: Any) -> bytes:
        return self._encode(array.children[0], entry)


def arrays(parent: Field) -> Iterator[Path]:
    """The path to each array below a struct."""
    for field in parent.children:
        if field.type == "array":
            yield (field,)
        if field.type in ("array", "struct"):
            inner = field.children[0] if field.type == "array" else field
            yield from ((field, *path) for path in arrays(inner))


class Inflated:
    """A valid request, with the first entry of the array at `path` multiplied."""

    def __init__(self, api: str, version: int, request: Message, path: Path) -> None:
        plain = schema(api + "Request", version)
        self.codec = Codec(plain.key, plain.flexible, plain.body)
        self.request, self.path = request, path
        self.entry: Any = request
        for field in path:
            self.entry = _first(field, self.entry)

    def weight(self) -> int:
        """The number of entries in each copy, including those of its own arrays."""
        return 1 + _count_entries(self.path[-1].children[0], self.entry)

    def most_in(self, frame_bytes: int) -> int:
        """How many copies fit into a frame."""
        return (frame_bytes - len(self.repeated(0)) - 32) // len(self.codec.encode_entry(self.path[-1], self.entry))

    def repeated(self, count: int, long_strings: bool = False) -> bytes:
        """With `long_strings`, the strings in the structs around the array have 32,000 bytes."""
        return self._body(Encoded(count, self.codec.encode_entry(self.path[-1], self.entry) * count), long_strings)

    def distinct(self, count: int) -> bytes:
        template = self.codec.encode_entry(self.path[-1], _marked(self.path[-1].children[0], self.entry))
        marks = itertools.islice(itertools.product(string.ascii_letters.encode(), repeat=len(MARK)), count)
        return self._body(Encoded(count, b"".join(template.replace(MARK, bytes(mark)) for mark in marks)), False)

    def _body(self, array: Encoded, long_strings: bool) -> bytes:
        def rebuild(struct: Field, value: Message, path: Path) -> Message:
            field, *rest = path
            long = {member.name: LONG_STRING for member in struct.children if long_strings and member.type == "string"}
            inner: Any = array
            if field.type == "struct":
                inner = rebuild(field, _first(field, value), tuple(rest))
            elif rest:
                inner = [rebuild(field.children[0], _first(field, value), tuple(rest))]
            return value | long | {field.name: inner}

        return self.codec.encode(rebuild(self.codec.body, self.request, self.path))


def _first(array: Field, parent: Message) -> Any:
    """The first entry, or a default one if the request has none. A struct is its own entry."""
    if array.type == "struct":
        return parent.get(array.name) or {}
    return (parent.get(array.name) or [array.children[0].default])[0]


def _count_entries(field: Field, value: Any) -> int:
    if field.name in REPLICA_LISTS:
        return 0
    if field.type == "array":
        return sum(1 + _count_entries(field.children[0], entry) for entry in value or [])
    return sum(_count_entries(member, value.get(member.name)) for member in field.children)


def _marked(field: Field, value: Any) -> Any:
    if field.type == "struct":
        return {member.name: _marked(member, value.get(member.name, member.default)) for member in field.children}
    if field.type == "string" and value is not None:
        return value + MARK.decode()
    if field.type == "int32" and field.name in INDEXES:
        return int.from_bytes(MARK, "big")
    return value
