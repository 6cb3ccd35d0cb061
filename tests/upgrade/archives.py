"""The archives in this directory. Each is named after the commit of the release that wrote it."""

import argparse
import shutil
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path


def unpack(name: str, directory: Path) -> None:
    with tarfile.open(Path(__file__).with_name(f"{name}.tar.gz")) as archive:
        # `data_filter` would refuse the absolute links to a journal's volume.
        archive.extraction_filter = getattr(tarfile, "tar_filter", None)
        archive.extractall(directory)


@contextmanager
def workspace(description: str | None, names: Iterable[str]) -> Iterator[Path]:
    """A directory for a generator. Its named entries then go into the archive that the command line names."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("archive", type=Path)
    destination = parser.parse_args().archive
    root = Path(tempfile.mkdtemp(prefix="vltava-upgrade-"))
    print(f"data and logs are in {root}, and are kept if the run fails", flush=True)
    yield root
    pack(destination, root, names)
    shutil.rmtree(root)


def pack(destination: Path, root: Path, names: Iterable[str]) -> None:
    """Archives the named files and directories of `root`. None may contain that path, which differs in a test."""
    def portable(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        if entry.name.endswith("/vltava-write-reserve"):
            entry.size = 0  # It holds 64 MiB of space and no data.
        elif entry.isfile():
            assert bytes(root) not in (root / entry.name).read_bytes(), f"{entry.name} contains the path {root}"
        assert str(root) not in entry.linkname, f"{entry.name} links to {entry.linkname}"
        return entry

    with tarfile.open(destination, "w:gz") as archive:
        for name in names:
            archive.add(root / name, name, filter=portable)
