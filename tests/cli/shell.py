"""Runs `vltava` commands against a cluster that the test owns."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from harness.commands import run_vltava
from harness.processes import binary

#: Shorter than the producer's and the consumer's own timeouts, and long enough for a busy machine.
DEADLINE = 55


class Shell:
    """Adds the connection's options to each command line."""

    def __init__(self, bootstrap: str, *options: str) -> None:
        self.options = ["--bootstrap-server", bootstrap, *options]

    def command(self, line: str) -> list[str]:
        return [str(binary()), *line.split(), *self.options]

    def run(self, line: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        return run_vltava(*line.split(), *self.options, code=code, timeout=DEADLINE, input="secret\n")

    def rows(self, line: str, code: int | None = 0) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = json.loads(self.run(f"{line} --output json", code).stdout)
        return rows

    def create(self, topic: str, assignment: str) -> None:
        self.run(f"kafka-topics --create --topic {topic} --replica-assignment {assignment}")

    @contextmanager
    def background(self, line: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(self.command(line), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              stderr=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                process.kill()
