"""Google's Protobuf library against our verdicts, our descriptors and our JSON, on seeded schemas and messages."""

import base64
import random
from collections import Counter

import pytest

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.unknown_fields import UnknownFieldSet
from grpc_tools import protoc

from schemas import topics
from schemas.rest import framed
from schemas.seeded import Choices, verdict
from schemas.tools import success, write

FAMILIES = [["int32", "int64", "uint32", "uint64", "bool", "Level", "sint32"], ["sint32", "sint64"],
            ["fixed32", "sfixed32", "float"], ["fixed64", "sfixed64", "double"], ["string", "bytes", "Inner"]]


def source(seed, variant):
    pick, syntax = Choices(seed, variant, 0.08), 2 + seed % 2
    text = f'syntax = "proto{syntax}"; enum Level {{ LOW = 0; HIGH = 1; }}'
    for message, families in (("Outer", [*FAMILIES, ["Inner"]]), ("Inner", FAMILIES[:4])):
        lines = {"": "", "x": "", "y": ""}
        for number in range(1, 6):
            place = f"{message} {number}"
            kind = pick(f"{place} type", pick(f"{place} family", families))
            plain = "required {}" if syntax == 2 else "{}"
            shape = pick(f"{place} shape", [plain, "optional {}", "repeated {}", "map<string, {}>", "x", "y", None])
            if shape:
                oneof, start = (shape, kind) if shape in lines else ("", shape.format(kind))
                lines[oneof] += f"{start} {pick(f'{place} name', 'fg')}_{number} = {number}; "
        body = "".join(f"oneof {name} {{ {each} }}" if name and each else each for name, each in lines.items())
        text += f" message {message} {{ {body} }}"
    return text


def compiled(text, directory):
    """The descriptor, and the class of the outer message."""
    (directory / "s.proto").write_text(text)
    assert protoc.main(["protoc", f"-I{directory}", f"-o{directory}/set", "s.proto"]) == 0, text
    file = descriptor_pb2.FileDescriptorSet.FromString((directory / "set").read_bytes()).file[0].SerializeToString()
    outer = descriptor_pool.DescriptorPool().AddSerializedFile(file).message_types_by_name["Outer"]
    return file, message_factory.GetMessageClass(outer)


def scalar(field, rng, is_extreme):
    """The number 1 and ASCII text fit every type of their wire family."""
    extremes = {field.CPPTYPE_INT32: -2**31, field.CPPTYPE_INT64: -2**63 + 1, field.CPPTYPE_UINT32: 2**32 - 1,
                field.CPPTYPE_UINT64: 2**64 - 1, field.CPPTYPE_FLOAT: rng.random(), field.CPPTYPE_DOUBLE: rng.random()}
    if field.type == field.TYPE_BYTES:
        return rng.randbytes(5) if is_extreme else b"text"
    plain = {field.CPPTYPE_STRING: "text", field.CPPTYPE_BOOL: True}.get(field.cpp_type, 1)
    return extremes.get(field.cpp_type, plain) if is_extreme else plain


def filled(message, rng, is_extreme=False):
    message.SetInParent()
    for field in rng.sample(list(message.DESCRIPTOR.fields), len(message.DESCRIPTOR.fields)):
        if not field.is_required and rng.random() < 0.2:
            continue
        target, inner = getattr(message, field.name), field.message_type
        if inner and inner.GetOptions().map_entry:
            if inner.fields[1].message_type:
                filled(target["key"], rng, is_extreme)
            else:
                target["key"] = scalar(inner.fields[1], rng, is_extreme)
        elif inner:
            filled(target.add() if field.is_repeated else target, rng, is_extreme)
        elif field.is_repeated:
            target.append(scalar(field, rng, is_extreme))
        else:
            setattr(message, field.name, scalar(field, rng, is_extreme))
    return message


def values(message):
    def single(field, value):
        value = (value["key"] if hasattr(value, "keys") else value[0]) if field.is_repeated else value
        return value.decode() if isinstance(value, bytes) else value

    return {field.number: single(field, value) for field, value in message.ListFields()}


def assert_same(written, read):
    """Every written field that the reader declares has arrived."""
    declared = read.DESCRIPTOR.fields_by_number
    assert read.IsInitialized() and not any(unknown.field_number in declared for unknown in UnknownFieldSet(read))
    for number, value in values(written).items():
        if number in declared and hasattr(value, "ListFields"):
            assert_same(value, values(read)[number])
        elif number in declared:
            assert values(read)[number] == value


@pytest.mark.long
def test_what_is_called_compatible_decodes(registry, tmp_path, long):
    counts = Counter()
    for seed in range(200 if long else 30):
        rng, subject, old = random.Random(seed), f"protobuf-{seed}", source(seed, 0)
        descriptor, writer = compiled(old, tmp_path)
        bodies = [{"schemaType": "PROTOBUF", "schema": text} for text in (old, base64.b64encode(descriptor).decode())]
        ids = [registry.call("POST", f"/subjects/{subject}/versions?normalize=true", body)["id"] for body in bodies]
        assert ids[0] == ids[1], old
        for new in sorted({source(seed, variant) for variant in range(16)} - {old}):
            counts[found := verdict(registry, subject, "PROTOBUF", new)] += 1
            if found == "COMPATIBLE":
                reader = compiled(new, tmp_path)[1]
                for message in (filled(writer(), rng) for _ in range(10)):
                    assert_same(message, reader.FromString(message.SerializeToString()))
    print(counts)
    assert not counts["INVALID"] and min(counts.values()) > counts.total() / 10


def test_each_side_reads_the_others_json(cluster, registry, tmp_path, long):
    topic, messages, records = f"protobuf-json-{long}", [], []
    for seed in range(40 if long else 8):
        schema_id = registry.register(f"{topic}-{seed}", {"schemaType": "PROTOBUF", "schema": source(seed, 0)})
        message = filled(compiled(source(seed, 0), tmp_path)[1](), random.Random(seed), is_extreme=True)
        success(cluster, "produce", topic, json_format.MessageToJson(message), "--schema", schema_id)
        messages.append(message)
        records.append(framed(schema_id, b"\0" + message.SerializeToString()))
    for message, record in zip(messages, topics.read(cluster, topic), strict=True):
        assert type(message).FromString(record.value()[6:]) == message
    write(cluster, topic, records)
    lines = success(cluster, "consume", topic, "--values", "--decode", "--from", len(messages)).splitlines()
    for message, line in zip(messages, lines, strict=True):
        assert json_format.Parse(line, type(message)()) == message
