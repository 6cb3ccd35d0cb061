"""The disks and the brokers of the benchmarks `race` and `wide`."""

import argparse
import math
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

from harness import process_logs

from .cluster.brokers import Brokers
from .cluster.disks import slow_device

FAST, SLOW = "fast", "slow"
DISKS = [FAST, SLOW]
SLOW_WRITE_MICROSECONDS = 1000


def argument_parser(name: str, description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(f"just bench {name}", description=description,
                                     formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--directory", type=Path, default=tempfile.gettempdir(), help="a directory on the fast disk")
    parser.add_argument("--override", type=setting, action="append", default=[], metavar="NAME=VALUE",
                        help="a setting of Vltava's brokers")
    return parser


def setting(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    return name, value


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def progress(text: str) -> None:
    """Standard output has only the Markdown."""
    print(text, file=sys.stderr, flush=True)


@contextmanager
def directory_on(disk: str, parent: Path, slow_disk_bytes: int) -> Iterator[Path]:
    """An empty directory. A slow disk keeps every block that was ever written in memory."""
    with (tempfile.TemporaryDirectory(dir=parent) as name,
          slow_device.file_system(Path(name), SLOW_WRITE_MICROSECONDS, slow_disk_bytes) if disk == SLOW
          else nullcontext(Path(name)) as directory):
        yield directory


@contextmanager
def started(system: str, directory: Path, size: int, overrides: dict[str, str],
            deletes_topics: bool) -> Iterator[Brokers]:
    """A failure prints the end of each broker's log."""
    brokers = Brokers(system, directory / system, math.inf, deletes_topics, size, overrides)
    try:
        brokers.start()
        yield brokers
    except Exception:
        for broker in brokers.cluster.brokers:
            tail = broker.log_text().splitlines()[-process_logs.TAIL_LINES:]
            progress("\n".join([f"The log of {system}, broker {broker.node_id}:", *tail]))
        raise
    finally:
        brokers.cluster.destroy()
