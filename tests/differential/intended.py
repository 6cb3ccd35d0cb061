"""The one list of intended differences from Apache Kafka. Each entry is narrow and gives its reason.

A bug in Vltava does not belong here.
"""

from collections.abc import Iterable

from mismatch import Intended, Mismatch

SETTINGS: list[Intended] = [
]

# Requests and responses.

REQUESTS: list[Intended] = [
]


def is_intended(mismatch: Mismatch) -> bool:
    return any(entry.covers(mismatch) for entry in SETTINGS + REQUESTS)


def assert_all_intended(mismatches: Iterable[Mismatch]) -> None:
    """Fails with every mismatch that the list does not cover."""
    unintended = [str(mismatch) for mismatch in mismatches if not is_intended(mismatch)]
    assert not unintended, f"{len(unintended)} differences from Kafka:\n" + "\n".join(unintended)
