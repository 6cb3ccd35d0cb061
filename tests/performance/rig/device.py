"""The block device of a directory: its counters, and the wait until it is idle."""

import os
import time
from pathlib import Path

from .results import Figures

IDLE_SECONDS = 0.1


def sysfs(directory: Path) -> Path:
    device = directory.stat().st_dev
    path = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}")
    if not path.exists():
        raise RuntimeError(f"{directory} is not on a block device; choose another --directory")
    return path.resolve()


def counters(directory: Path) -> Figures:
    """Totals of all processes. The kernel counts a cache flush without data as a write too."""
    fields = [int(field) for field in (sysfs(directory) / "stat").read_text().split()]
    return {"writes": fields[4], "written_bytes": fields[6] * 512, "discarded_bytes": fields[13] * 512,
            "in_flight": fields[8]}


def settle(directory: Path, most_seconds: float = 1) -> None:
    """Writes all dirty pages. Then waits until the device is idle, which it may never be on a shared machine."""
    end = time.monotonic() + most_seconds
    while True:
        os.sync()
        before = counters(directory)
        time.sleep(IDLE_SECONDS)
        if (counters(directory) == before and not before["in_flight"]) or time.monotonic() >= end:
            return
