"""Kafka's message schemas, read from the kafka-clients jar, and a codec that they drive.

A message is a dictionary keyed by the schema's field names. Encoding skips fields that the version lacks and uses
defaults for those that the dictionary lacks, so one dictionary serves every version. Encoding does not validate.
"""

import json
import re
import struct
import zipfile
from dataclasses import dataclass
from functools import cache
from typing import Any
from uuid import UUID

from batches import decode_batches, encode_batch
from harness.kafka import class_path
from harness.wire import Reader, uvarint

Message = dict[str, Any]

NUMBERS = {
    name: struct.Struct(">" + code)
    for name, code in {
        "bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d",
    }.items()
}
ZERO_UUID = UUID(int=0)


@dataclass(frozen=True)
class Field:
    """A field in one version of a message."""

    name: str
    #: A primitive's name, "array" or "struct".
    type: str
    default: Any = None
    nullable: bool = False
    tag: int | None = None
    #: What the value names, such as "topicName".
    entity: str | None = None
    #: The members of a struct, or the one element type of an array.
    children: tuple["Field", ...] = ()


@dataclass(frozen=True)
class Schema:
    """One version of a request or response."""

    key: int
    flexible: bool
    body: Field

    def encode(self, message: Message) -> bytes:
        return self._encode(self.body, message)

    def decode(self, reader: Reader) -> Message:
        message: Message = self._decode(self.body, reader)
        assert reader.at == len(reader.data), f"{self.body.name} has trailing bytes"
        return message

    def _encode(self, field: Field, value: Any) -> bytes:
        if field.type in NUMBERS:
            return NUMBERS[field.type].pack(value)
        if field.type == "uuid":
            return bytes(value.bytes)
        if field.type == "struct":
            return b"\xff" if value is None else b"\1" * field.nullable + self._encode_members(field, value)
        if value is None:
            return self._encode_length(field, -1)
        if field.type == "array":
            elements = b"".join(self._encode(field.children[0], element) for element in value)
            return self._encode_length(field, len(value)) + elements
        if isinstance(value, str):
            value = value.encode(errors="surrogateescape")
        elif isinstance(value, list):
            value = b"".join(map(encode_batch, value))
        return self._encode_length(field, len(value)) + bytes(value)

    def _encode_length(self, field: Field, length: int) -> bytes:
        return uvarint(length + 1) if self.flexible else _length_format(field).pack(length)

    def _encode_members(self, field: Field, value: Message) -> bytes:
        plain, tagged = [], []
        for member in field.children:
            if member.tag is None:
                plain.append(self._encode(member, value.get(member.name, member.default)))
            elif member.name in value:
                data = self._encode(member, value[member.name])
                tagged.append(uvarint(member.tag) + uvarint(len(data)) + data)
        return b"".join([*plain, uvarint(len(tagged)), *sorted(tagged)] if self.flexible else plain)

    def _decode(self, field: Field, reader: Reader) -> Any:
        if field.type in NUMBERS:
            return _read(NUMBERS[field.type], reader)
        if field.type == "uuid":
            return UUID(bytes=reader.take(16))
        if field.type == "struct":
            return None if field.nullable and reader.int8() < 0 else self._decode_members(field, reader)
        length = reader.uvarint() - 1 if self.flexible else _read(_length_format(field), reader)
        if length < 0:
            return None
        if field.type == "array":
            return [self._decode(field.children[0], reader) for _ in range(length)]
        data = reader.take(length)
        if field.type == "string":
            return data.decode()
        return decode_batches(data) if field.type == "records" else data

    def _decode_members(self, field: Field, reader: Reader) -> Message:
        value = {
            member.name: self._decode(member, reader) if member.tag is None else member.default
            for member in field.children
        }
        for _ in range(reader.uvarint() if self.flexible else 0):
            tag = reader.uvarint()
            (member,) = (member for member in field.children if member.tag == tag)
            value[member.name] = self._decode(member, Reader(reader.take(reader.uvarint())))
        return value


@cache
def schema(name: str, version: int) -> Schema:
    """The schema of a message such as "FetchRequest"."""
    source = _sources()[name]
    common = {entry["name"]: entry["fields"] for entry in source.get("commonStructs", [])}

    def parse(entry: Message) -> Field:
        kind = entry["type"]
        children: tuple[Field, ...] = ()
        if kind.startswith("[]"):
            element: Message = {key: entry[key] for key in ("name", "fields", "entityType") if key in entry}
            kind, children = "array", (parse({**element, "type": kind[2:]}),)
        elif members := entry.get("fields", common.get(kind)):
            kind, children = "struct", tuple(parse(each) for each in members if version in _range(each["versions"]))
        nullable = version in _range(entry.get("nullableVersions", "none"))
        default = _default(kind, str(entry.get("default", "")), children)
        # A few schemas begin a field's name in lower case.
        field_name = entry["name"][0].upper() + entry["name"][1:]
        return Field(field_name, kind, default, nullable, entry.get("tag"), entry.get("entityType"), children)

    return Schema(source.get("apiKey", -1), version in _range(source["flexibleVersions"]), parse(source))


@cache
def api_names() -> dict[int, str]:
    """Every API of Kafka, by key."""
    requests = (source for source in _sources().values() if source["type"] == "request")
    return {source["apiKey"]: source["name"].removesuffix("Request") for source in requests}


def valid_versions(api: str) -> range:
    return _range(_sources()[api + "Request"]["validVersions"])


@cache
def _sources() -> dict[str, Message]:
    (path,) = (path for path in class_path().split(":") if "/kafka-clients-" in path)
    with zipfile.ZipFile(path) as jar:
        texts = [jar.read(name) for name in jar.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
    sources = (json.loads(re.sub(rb"(?m)^\s*//.*", b"", text)) for text in texts)
    return {source["name"]: source for source in sources}


def _range(versions: str) -> range:
    if versions == "none":
        return range(0)
    first, _, last = versions.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


def _default(kind: str, text: str, children: tuple[Field, ...]) -> Any:
    if text == "null":
        return None
    if kind == "bool":
        return text.lower() == "true"
    if kind in NUMBERS:
        return int(text or "0", 0)
    if kind == "struct":
        return {member.name: member.default for member in children}
    return {"string": text, "uuid": ZERO_UUID, "array": [], "bytes": b"", "records": None}[kind]


def _length_format(field: Field) -> struct.Struct:
    return NUMBERS["int16" if field.type == "string" else "int32"]


def _read(number: struct.Struct, reader: Reader) -> Any:
    return number.unpack(reader.take(number.size))[0]
