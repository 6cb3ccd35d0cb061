"""Ways to damage a file or directory of a stopped broker."""

import shutil
from pathlib import Path

from .processes import Broker


def snapshot(broker: Broker, destination: Path) -> None:
    """Copies the log directory at one instant, as a snapshot of the disk would."""
    broker.pause()
    try:
        shutil.copytree(broker.data, destination, ignore=shutil.ignore_patterns("vltava-write-reserve"))
    finally:
        broker.resume()


def remove(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink()


def empty(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
        path.mkdir()
    else:
        path.write_bytes(b"")


def corrupt(file: Path) -> None:
    """Flips a bit in the middle of the content. Zeros at the end are preallocated space."""
    data = bytearray(file.read_bytes())
    data[len(data.rstrip(b"\0")) // 2] ^= 1
    file.write_bytes(data)


def roll_back(path: Path, earlier: Path) -> None:
    remove(path)
    earlier.rename(path)
