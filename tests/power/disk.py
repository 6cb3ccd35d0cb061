"""A disk that can lose power. Needs root.

The disk is a loop device whose image is on a second loop file system. That file system's page cache acts as the disk's
write cache: shutting it down drops every write that the disk was not told to flush.
"""

import shutil
import subprocess
from pathlib import Path

from harness.loop_disk import shut_down
from harness.processes import wait_for

#: The images are sparse. A smaller disk would have no write reserve, and so no buffered appends.
DISK_BYTES = 3 << 30
MKFS_OPTIONS = {"ext4": ["-e", "remount-ro", "-E", "lazy_journal_init=1"], "xfs": [], "btrfs": []}
#: `fuse` is bindfs over ext4.
FILE_SYSTEMS = [*MKFS_OPTIONS, "fuse"]


def tool_for(file_system: str) -> str:
    return "bindfs" if file_system == "fuse" else f"mkfs.{file_system}"


def is_available(file_system: str) -> bool:
    return bool(shutil.which(tool_for(file_system))) and file_system in Path("/proc/filesystems").read_text().split()


def unmount(mount_point: Path) -> None:
    def is_unmounted() -> bool:
        return subprocess.run(["umount", mount_point], capture_output=True, check=False).returncode == 0

    # The kernel releases a loop device's image a little after its file system is unmounted.
    wait_for(f"{mount_point} to be unused", is_unmounted)


class Volume:
    """A new, mounted file system in an image."""

    def __init__(self, image: Path, mount_point: Path, file_system: str, size: int) -> None:
        self.image, self.mount_point = image, mount_point
        self.options = "loop,noinit_itable" if file_system == "ext4" else "loop"
        mount_point.mkdir(parents=True)
        with image.open("xb") as file:
            file.truncate(size)
        mkfs = [f"mkfs.{file_system}", "-q", *MKFS_OPTIONS[file_system], str(image)]
        subprocess.run(mkfs, stdout=subprocess.DEVNULL, check=True)
        self.mount()

    def mount(self) -> None:
        subprocess.run(["mount", "-o", self.options, self.image, self.mount_point], check=True)

    def unmount(self) -> None:
        unmount(self.mount_point)

    def shut_down(self) -> None:
        shut_down(self.mount_point)


class FuseVolume:
    """A view of a new ext4 file system through FUSE."""

    def __init__(self, image: Path, mount_point: Path, size: int) -> None:
        self.below, self.mount_point = Volume(image, mount_point.with_name("below"), "ext4", size), mount_point
        mount_point.mkdir()
        self.mount_view()

    def mount_view(self) -> None:
        subprocess.run(["bindfs", self.below.mount_point, self.mount_point], check=True)

    def mount(self) -> None:
        self.below.mount()
        self.mount_view()

    def unmount(self) -> None:
        unmount(self.mount_point)
        self.below.unmount()


class Disk:
    """A file system at `mount_point`. Its images are beside that directory."""

    def __init__(self, mount_point: Path, file_system: str) -> None:
        self.outer = Volume(mount_point.with_name("outer.img"), mount_point.with_name("outer"), "ext4", 2 * DISK_BYTES)
        image = self.outer.mount_point / "disk.img"
        self.inner = (FuseVolume(image, mount_point, DISK_BYTES) if file_system == "fuse"
                      else Volume(image, mount_point, file_system, DISK_BYTES))
        subprocess.run(["sync", "--file-system", mount_point, self.outer.mount_point], check=True)

    def cut_power(self) -> None:
        self.outer.shut_down()

    def restore_power(self) -> None:
        """Recovers the file system. The processes that used it must have ended."""
        self.inner.unmount()
        self.outer.unmount()
        self.outer.mount()
        self.inner.mount()

    def close(self) -> None:
        self.inner.unmount()
        self.outer.unmount()
        self.outer.image.unlink()
