"""Checks that a consumer has read every acknowledged record once and in order."""

from collections.abc import Iterable
from typing import NamedTuple


class Record(NamedTuple):
    """Each producer numbers its records for each partition from 0. Times are in seconds."""

    producer: str
    partition: int
    number: int
    sent: float
    #: When it was acknowledged or read.
    arrived: float


def problems(acknowledged: Iterable[Record], read: Iterable[Record]) -> list[str]:
    found = []
    ends: dict[tuple[str, int], int] = {}
    for producer, partition, number, _, _ in read:
        expected = ends.get((producer, partition), 0)
        if number != expected:
            found.append(f"read record {number} of {producer} in partition {partition} instead of {expected}")
        ends[producer, partition] = number + 1
    return found + [f"did not read record {number} of {producer} in partition {partition}"
                    for producer, partition, number, _, _ in acknowledged
                    if number >= ends.get((producer, partition), 0)]
