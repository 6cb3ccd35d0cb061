"""The limits of an ordinary cloud volume, as a blkio cgroup of version 1.

They apply to the I/O that the members' own threads submit, and so not to the kernel's writeback.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import product
from pathlib import Path

from ...rig import device

BYTES_PER_SECOND = 125 << 20
OPERATIONS_PER_SECOND = 3000


def own_cgroup() -> Path:
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    path = Path("/sys/fs/cgroup/blkio" + own.get("blkio", ""))
    if not os.access(path / "blkio.throttle.write_bps_device", os.W_OK):
        raise RuntimeError("the limited volume needs root and the blkio controller of cgroup v1; "
                           "io.max of cgroup v2 is not supported")
    return path


@contextmanager
def limited(pids: list[int], *directories: Path) -> Iterator[None]:
    """Limits these processes on each directory's disk. Reads and writes each have the whole limit."""
    disks, parent = map(device.sysfs, directories), own_cgroup()
    numbers = [((disk.parent if (disk / "partition").exists() else disk) / "dev").read_text().strip() for disk in disks]
    group = parent / f"vltava-bench-{os.getpid()}"
    group.mkdir()
    try:
        for number, direction in product(numbers, ("read", "write")):
            (group / f"blkio.throttle.{direction}_bps_device").write_text(f"{number} {BYTES_PER_SECOND}")
            (group / f"blkio.throttle.{direction}_iops_device").write_text(f"{number} {OPERATIONS_PER_SECOND}")
        for pid in pids:
            (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for member in (group / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                (parent / "cgroup.procs").write_text(member)
        group.rmdir()
