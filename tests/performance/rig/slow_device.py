"""An ext4 file system on a disk whose writes each take a fixed time, and overlap. Needs root and FUSE.

The disk is a loop device that does direct I/O to the file of `slow_device.c`.
Cache flushes take no time, as on a cloud volume.
"""

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

from .programs import ROOT, TARGET, run

SOURCE = ROOT / "tests/performance/cluster/disks/slow_device.c"

FAST, SLOW = "fast", "slow"
DISKS = [FAST, SLOW]
SLOW_WRITE_MICROSECONDS = 1000


@contextmanager
def directory_on(disk: str, parent: Path, slow_disk_bytes: int) -> Iterator[Path]:
    """An empty directory. A slow disk keeps every block that was ever written in memory."""
    with (tempfile.TemporaryDirectory(dir=parent) as name,
          file_system(Path(name), SLOW_WRITE_MICROSECONDS, slow_disk_bytes) if disk == SLOW
          else nullcontext(Path(name)) as directory):
        yield directory


@contextmanager
def file_system(directory: Path, write_microseconds: int, size_bytes: int) -> Iterator[Path]:
    """The processes that use it must end before the block does."""
    program, image, mount_point = TARGET / "slow_device", directory / "slow.img", directory / "slow"
    TARGET.mkdir(parents=True, exist_ok=True)
    run("cc", "-O2", "-Wall", "-o", program, SOURCE)
    image.touch()
    mount_point.mkdir()
    with ExitStack() as stack:
        # A disk does not wait for a core. It also outlives an interrupt from the terminal, so that it can be unmounted.
        server = stack.enter_context(subprocess.Popen(
            ["nice", "-n", "-20", "setpriv", "--pdeathsig", "KILL", program, image, str(size_bytes),
             str(write_microseconds)], stdout=subprocess.PIPE, start_new_session=True))
        stack.callback(server.kill)
        if not (server.stdout and server.stdout.readline()):
            raise RuntimeError("the slow disk needs root and /dev/fuse")
        stack.callback(run, "umount", "--lazy", image)
        device = run("losetup", "--find", "--show", "--direct-io=on", image)
        stack.callback(run, "losetup", "--detach", device)
        run("mkfs.ext4", "-q", "-E", "nodiscard,assume_storage_prezeroed=1", device)
        run("mount", device, mount_point)
        stack.callback(run, "umount", "--lazy", mount_point)
        yield mount_point
