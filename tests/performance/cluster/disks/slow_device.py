"""An ext4 file system on a disk whose writes each take a fixed time, and overlap. Needs root and FUSE.

The disk is a loop device that does direct I/O to the file of `slow_device.c`.
Cache flushes take no time, as on a cloud volume.
"""

import mmap
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..limits import median_ms
from ..programs import TARGET
from ..results import Figures

WRITE_MICROSECONDS = 2000
#: Only the blocks that were written take memory. On a small disk, a broker would not buffer appends.
SIZE_BYTES = 16 << 30
CONCURRENT_WRITERS = 8


@contextmanager
def file_system(directory: Path, write_microseconds: int = WRITE_MICROSECONDS,
                size_bytes: int = SIZE_BYTES) -> Iterator[Path]:
    """The processes that use it must end before the block does."""
    program, image, mount_point = TARGET / "slow_device", directory / "slow.img", directory / "slow"
    TARGET.mkdir(parents=True, exist_ok=True)
    run("cc", "-O2", "-Wall", "-o", program, Path(__file__).with_suffix(".c"))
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


def measure(mount_point: Path) -> Figures:
    """The time of a synchronous overwrite of 4 KiB, alone and beside others."""
    file, block = mount_point / "probe", mmap.mmap(-1, 4096)
    file.write_bytes(bytes(CONCURRENT_WRITERS * len(block)))
    descriptor = os.open(file, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)

    def write_ms(index: int) -> float:
        def write() -> None:
            os.pwrite(descriptor, block, index * len(block))

        return median_ms(write, 0)

    try:
        os.fsync(descriptor)
        with ThreadPoolExecutor(CONCURRENT_WRITERS) as pool:
            return {"slow_write_ms": write_ms(0),
                    "slow_concurrent_write_ms": max(pool.map(write_ms, range(CONCURRENT_WRITERS)))}
    finally:
        os.close(descriptor)
        file.unlink()


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()
