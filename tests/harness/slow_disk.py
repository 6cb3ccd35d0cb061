"""Nodes whose syncs can be slowed down while they run. Needs a C compiler."""

import subprocess
from pathlib import Path

from .processes import Broker


class SlowDisks:
    """Create it before the nodes start."""

    def __init__(self, directory: Path, nodes: list[Broker]):
        library = directory / "slow_disk.so"
        subprocess.run(["cc", "-Wall", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c")], check=True)
        self.files = {node.node_id: directory / f"disk-delay-{node.node_id}" for node in nodes}
        for node in nodes:
            preload = ("env", f"LD_PRELOAD={library}", f"SLOW_DISK_FILE={self.files[node.node_id]}")
            node.home = node.home._replace(enter=(*node.home.enter, *preload))

    def delay(self, node_id: int, sync_ms: int) -> None:
        self.files[node_id].write_bytes(bytes(sync_ms))


def has_commits_in_both_journal_files(node: Broker) -> bool:
    """An entry is live if it begins with the salt of its file's header."""
    def has_commits(path: Path) -> bool:
        with path.open("rb") as file:
            start = file.read(520)
        return any(start) and start[8:16] == start[512:]

    return [has_commits(path) for path in node.data.glob("vltava-journal-?")] == [True, True]
