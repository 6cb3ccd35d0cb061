"""Record batches (format version 2) as dictionaries, so that their header fields can be varied and compared."""

import struct
import time
from typing import Any, NamedTuple

from harness.wire import Reader, crc32c, varint

Batch = dict[str, Any]

HEADER_FIELDS = {
    "BaseOffset": "int64", "Length": "int32", "PartitionLeaderEpoch": "int32", "Magic": "int8", "Crc": "int32",
    "Attributes": "int16", "LastOffsetDelta": "int32", "BaseTimestamp": "int64", "MaxTimestamp": "int64",
    "ProducerId": "int64", "ProducerEpoch": "int16", "BaseSequence": "int32", "RecordCount": "int32",
}
HEADER = struct.Struct(">qiibihiqqqhii")
#: Where the bytes that `Length` counts begin, and those that `Crc` covers.
LENGTH_END, CRC_END = 12, 21

COMPRESSION, TRANSACTIONAL, CONTROL = 0x07, 0x10, 0x20

STARTED_MS = int(time.time() * 1000)
#: Records are an hour old, which tells their timestamps from those that a broker's clock sets.
RECORD_TIME_MS = STARTED_MS - 3_600_000


def batch(count: int = 2, timestamp: int = RECORD_TIME_MS, key: bytes | None = b"key", **header: int) -> Batch:
    """An uncompressed batch of `count` records, one millisecond apart."""
    payload = b""
    for index in range(count):
        record = b"\0" + varint(index) * 2 + (varint(-1) if key is None else varint(len(key)) + key)
        record += varint(5) + b"value" + varint(0)
        payload += varint(len(record)) + record
    return {
        "BaseOffset": 0, "PartitionLeaderEpoch": -1, "Magic": 2, "Attributes": 0, "LastOffsetDelta": count - 1,
        "BaseTimestamp": timestamp, "MaxTimestamp": timestamp + count - 1, "ProducerId": -1, "ProducerEpoch": -1,
        "BaseSequence": -1, "RecordCount": count, "Payload": payload, **header,
    }


def encode_batch(fields: Batch) -> bytes:
    """Computes `Length` and `Crc` unless they are given."""
    payload: bytes = fields["Payload"]

    def pack(crc: int) -> bytes:
        header = {"Length": HEADER.size - LENGTH_END + len(payload), "Crc": crc, **fields}
        return HEADER.pack(*(header[name] for name in HEADER_FIELDS)) + payload

    return pack(int.from_bytes(crc32c(pack(0)[CRC_END:]).to_bytes(4, "big"), "big", signed=True))


def decode_batches(data: bytes) -> list[Batch]:
    """Drops a partial batch at the end, as consumers do."""
    batches = []
    while len(data) >= HEADER.size:
        fields = dict(zip(HEADER_FIELDS, HEADER.unpack_from(data), strict=True))
        end = LENGTH_END + fields.pop("Length")
        if len(data) < end:
            break
        assert fields.pop("Crc") % 2**32 == crc32c(data[CRC_END:end]), "a fetched batch fails its CRC"
        batches.append({**fields, "Payload": data[HEADER.size:end]})
        data = data[end:]
    return batches


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: dict[str, str]


def decode_records(fields: Batch) -> list[Record]:
    """The records of an uncompressed batch whose headers are text."""
    assert not fields["Attributes"] & COMPRESSION
    reader = Reader(fields["Payload"])

    def number() -> int:
        zigzag = reader.uvarint()
        return (zigzag >> 1) ^ -(zigzag & 1)

    def data() -> bytes | None:
        return None if (length := number()) < 0 else reader.take(length)

    def text() -> str:
        return reader.take(number()).decode()

    records = []
    for _ in range(fields["RecordCount"]):
        _length, _attributes, _timestamp_delta, _offset_delta = number(), reader.int8(), number(), number()
        records.append(Record(data(), data(), {text(): text() for _ in range(number())}))
    return records
