"""Turns the log directory of a killed broker into what a power loss would have left.

A killed process loses no writes, because the kernel still holds them. The journal would then never be needed.
"""

import os
import struct
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

# The journal's format is in docs/adr/0008-when-and-how-logs-are-flushed.md.
SALT = slice(8, 16)
FIRST_ENTRY_POSITION = 512
ENTRY_HEADER = struct.Struct(">8sII")
BODY_HEADER = struct.Struct(">BH")
APPEND_HEADER = struct.Struct(">16sqQqq")
APPEND = 0
ALIGNMENT = 8


def drop_unsynced_tails(log_dir: Path) -> None:
    """Removes from the end of each segment the bytes that the journal holds: the most that a power loss can take."""
    starts_by_end: dict[Path, dict[int, int]] = defaultdict(dict)
    for journal in log_dir.glob("vltava-journal-?"):
        for segment, start, end in appends(journal):
            starts_by_end[segment][end] = start
    for segment, starts in starts_by_end.items():
        size = segment.stat().st_size
        while size in starts:
            size = starts[size]
        os.truncate(segment, size)


def appends(journal: Path) -> Iterator[tuple[Path, int, int]]:
    """The segment and the range of bytes of each live entry."""
    data = journal.read_bytes()
    position = FIRST_ENTRY_POSITION
    while data.startswith(data[SALT], position):
        _, _, length = ENTRY_HEADER.unpack_from(data, position)
        body = data[position + ENTRY_HEADER.size:position + ENTRY_HEADER.size + length]
        kind, name_length = BODY_HEADER.unpack_from(body)
        name, rest = body[BODY_HEADER.size:][:name_length].decode(), body[BODY_HEADER.size + name_length:]
        assert kind == APPEND, f"the entries of {name} were cancelled"
        _, base_offset, start, _, _ = APPEND_HEADER.unpack_from(rest)
        yield journal.parent / name / f"{base_offset:020}.log", start, start + len(rest) - APPEND_HEADER.size
        position += ENTRY_HEADER.size + length + -length % ALIGNMENT
