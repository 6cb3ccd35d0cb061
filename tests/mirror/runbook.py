"""The commands of docs/start/migration.md, with the addresses of a test's clusters."""

import os
import re
import subprocess
from pathlib import Path

from harness.connect import JavaWorker
from harness.processes import Cluster, binary

PAGE = Path(__file__).parents[2] / "docs/start/migration.md"


class Runbook:
    """The caller starts and ends `worker`, which the way back needs. `directory` keeps the commands' files."""

    def __init__(self, directory: Path, kafka: Cluster, vltava: Cluster) -> None:
        self.directory = directory
        self.worker = JavaWorker(directory / "worker", kafka.bootstrap, "Standalone", {"offset.flush.interval.ms": 500})
        addresses = {"kafka-1:9092": kafka.bootstrap, "vltava-1:9092": vltava.bootstrap,
                     "connect-1:8083": self.worker.url}
        page = re.sub(r"[a-z]+-1:\d+", lambda address: addresses[address[0]], PAGE.read_text())
        page = page.partition("## A compose file")[0]
        blocks: list[str] = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
        self.check, self.copy, self.switch, self.back_before, self.back_after, self.completion = blocks
        if not (directory / "vltava").exists():
            (directory / "vltava").symlink_to(binary())

    def enter(self, commands: str) -> str:
        script = f"{self.check.splitlines()[0]}\n{commands}"
        return subprocess.check_output(["bash", "-eo", "pipefail", "-c", script], cwd=self.directory, text=True,
                                       timeout=300, input="y\n", env={"PATH": f"{self.directory}:{os.environ['PATH']}"})

    def missing(self) -> str:
        """What has not returned to Kafka yet."""
        try:
            assert self.enter(f"{self.back_after.splitlines()[0]}\n{self.completion}") == "complete\n"
        except subprocess.CalledProcessError as failed:
            return failed.output or "failed"
        return ""
