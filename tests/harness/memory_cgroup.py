"""A memory limit for one broker, as a container has it."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .processes import LOOPBACK, Home


class MemoryCgroup:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.home = Home(LOOPBACK.host, ("sh", "-c", 'echo $$ > "$0" && exec "$@"', str(path / "cgroup.procs")))

    def unreclaimable_bytes(self) -> int:
        """Includes socket buffers, which cgroup v2 counts towards the limit and v1 does not."""
        stat = dict(line.split() for line in (self.path / "memory.stat").read_text().splitlines())
        kernel = [(self.path / f"memory.{kind}.usage_in_bytes").read_text() for kind in ("kmem", "kmem.tcp")]
        return sum(map(int, [stat["rss"], *kernel]))


@contextmanager
def memory_cgroup(limit: int) -> Iterator[MemoryCgroup]:
    """A child of this process's cgroup. Its processes must end before the block does."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    parent = Path("/sys/fs/cgroup/memory" + own.get("memory", ""))
    assert os.access(parent, os.W_OK), "needs a writable memory cgroup of version 1, or TEST_WITHOUT=cgroup_v1"
    path = parent / f"vltava-test-{os.getpid()}"
    path.mkdir()
    try:
        (path / "memory.limit_in_bytes").write_text(str(limit))
        # Socket buffers are counted only if they have a limit.
        (path / "memory.kmem.tcp.limit_in_bytes").write_text(str(2 * limit))
        yield MemoryCgroup(path)
    finally:
        path.rmdir()
