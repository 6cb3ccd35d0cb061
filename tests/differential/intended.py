"""The one list of intended differences from Apache Kafka. Each entry is narrow and gives its reason.

A bug in Vltava does not belong here.
"""

from collections.abc import Iterable

from mismatch import Intended, Mismatch

SETTINGS: list[Intended] = [
    Intended(
        reason="Failures are detected sooner, and data does not live in a temporary directory.",
        subject="setting", path="default",
        case=r"broker\.(heartbeat\.interval|session\.timeout)\.ms|controller\.quorum\.election\.timeout\.ms|log\.dir",
    ),
    Intended(
        reason="A security setting that is not enforced stops the start.",
        subject="setting", path="starts", vltava=".* is a security setting .*",
        case=r"(ssl\.|sasl\.|delegation\.token\.|authorizer\.|security\.providers|connections\.max\.reauth).*",
    ),
    Intended(
        reason="An empty security setting counts as unset.",
        subject="setting", path="starts", vltava="True",
        case=r"((ssl|sasl|delegation\.token|principal|connections\.max\.reauth)\.[\w.]+|.*\.policy\.class\.name)=",
    ),
    Intended(
        reason="An empty optional setting counts as unset, and empty list elements are skipped.",
        subject="setting", path="starts", vltava="True",
        case=r"(advertised\.listeners|controller\.quorum\.voters|inter\.broker\.listener\.name|log\.dirs)=|.*, ?",
    ),
    Intended(
        reason="node.id overrides broker.id, and a controller ignores client listeners, so nodes can share a file.",
        subject="setting", path="starts", vltava="True", case=r"broker\.id=-?\d+|process\.roles=controller",
    ),
    Intended(
        reason="Kafka derives these lower bounds from settings that have no effect in Vltava.",
        subject="setting", path="starts", vltava="True",
        case=r"(connections\.max\.idle|replica\.lag\.time\.max)\.ms=(-\d+|0|1)",
    ),
    Intended(
        reason="The cleaner allocates memory as needed, so it does not require 1 MiB for each thread.",
        subject="setting", path="starts", vltava="True",
        case=r"log\.cleaner\.(dedupe\.buffer\.size=(-\d+|0|1)|threads=(0|2147483647))",
    ),
    Intended(
        reason="Java classes cannot be loaded. Kafka loads this one only after validation.",
        subject="setting", path="starts", case=r"replica\.selector\.class=nonsense",
    ),
    Intended(
        reason="This setting exists only for Kafka's own tests.",
        subject="setting", path="creates topic", case=r"internal\.segment\.bytes=.*",
    ),
    Intended(
        reason="NaN passes Kafka's range check only because every comparison with it is false.",
        subject="setting", case=r".*cleanable(\.dirty)?\.ratio=NaN",
    ),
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
