"""ext4 file systems on loop devices, which a test can freeze or shut down. Needs root."""

import fcntl
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

FS_IOC_SHUTDOWN, WITHOUT_LOG_FLUSH = 0x8004587D, 2
LOOP_MAJOR = 7


@contextmanager
def file_system(image: Path, mebibytes: int, options: list[str]) -> Iterator[Path]:
    mount_point = image.with_suffix("")
    mount_point.mkdir()
    with image.open("wb") as file:
        file.truncate(mebibytes << 20)
    subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", *options, image], check=True)
    subprocess.run(["mount", "-o", "loop", image, mount_point], check=True)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", "--lazy", mount_point], check=True)


@contextmanager
def frozen(mount_point: Path) -> Iterator[None]:
    subprocess.run(["fsfreeze", "--freeze", mount_point], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", mount_point], check=True)


def shut_down(mount_point: Path) -> None:
    """Nothing more reaches the device, and reads and writes fail with EIO."""
    descriptor = os.open(mount_point, os.O_RDONLY)
    try:
        # On an ordinary directory, this would shut down the machine's own file system.
        if not mount_point.is_mount() or os.major(os.fstat(descriptor).st_dev) != LOOP_MAJOR:
            raise RuntimeError(f"{mount_point} is not the mount point of a loop device")
        fcntl.ioctl(descriptor, FS_IOC_SHUTDOWN, struct.pack("I", WITHOUT_LOG_FLUSH))
    finally:
        os.close(descriptor)
