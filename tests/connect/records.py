"""Topics as an independent client sees them, and the settings of file connectors."""

from collections.abc import Iterable
from pathlib import Path


from harness.connect import TIMEOUT, Worker
from harness.processes import Cluster, wait_for
from harness.topics import produce


def write_pairs(
    cluster: Cluster, topic: str, records: Iterable[tuple[bytes | None, bytes | None]], partition: int = 0
) -> None:
    """Writes pairs of key and value to one partition."""
    produce(cluster, topic, ({"key": key, "value": value, "partition": partition} for key, value in records))


def file_source(topic: str, file: Path) -> dict[str, object]:
    return {"name": f"{topic}-source", "connector.class": "FileStreamSource", "file": str(file), "topic": topic}


def file_sink(topic: str, file: Path) -> dict[str, object]:
    return {"name": f"{topic}-sink", "connector.class": "FileStreamSink", "file": str(file), "topics": topic}


def wait_for_commit(worker: Worker, sink: str, offset: int) -> None:
    """For a sink of one partition."""

    def is_committed() -> bool:
        offsets = worker.call("GET", f"/connectors/{sink}/offsets")[1].get("offsets", [])
        return [each["offset"] for each in offsets] == [{"kafka_offset": offset}]

    wait_for(f"{sink} to commit {offset}", is_committed, TIMEOUT)


def append(file: Path, text: str) -> None:
    with file.open("a") as opened:
        opened.write(text)


def expect_text(file: Path, text: str) -> None:
    """Waits until the file is long enough, and compares it."""
    expected = text.encode()
    wait_for(f"{file.name} to grow", lambda: file.stat().st_size >= len(expected), TIMEOUT)
    assert file.read_bytes() == expected
