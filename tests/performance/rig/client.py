"""Runs the load program, `tests/clients/go/load`."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from .load import Client, Load
from .programs import LOAD_PROGRAM
from .results import Figures

#: A load ends early after this many bytes. Each replica stores as much.
MAX_BYTES = 4 << 30


class Running:
    """A running load program. It ends by itself at its timeout, so no call blocks for longer."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def expect(self, event: str) -> Figures:
        assert self.process.stdout and self.process.stderr
        line = self.process.stdout.readline()
        if not line:
            raise RuntimeError(f"before '{event}': {self.process.stderr.read().strip()[:500]}")
        message = json.loads(line)
        assert message["event"] == event, f"expected '{event}' from the load program, got {line}"
        return dict(message["figures"])

    def touch(self) -> None:
        """Writes one record to each partition. For the command `touch`."""
        print(file=self.process.stdin, flush=True)
        self.expect("touched")


@contextmanager
def start(bootstrap: str, topic: str, load: Load, timeout_seconds: float, **overrides: object) -> Iterator[Running]:
    """`overrides` are fields of `settings` in main.go."""
    settings = {
        "command": "resend" if load.client is Client.CHEAP else "stream", "connections": load.connections,
        "brokers": bootstrap, "topic": topic, "partitions": load.partitions, "rate": load.rate,
        "record_bytes": load.record_bytes, "batch_bytes": load.batch_bytes, "lz4": load.lz4, "max_bytes": MAX_BYTES,
        "drain_seconds": 4, "request_timeout_seconds": 120, "timeout_seconds": timeout_seconds, **overrides,
    }
    pipe = subprocess.PIPE
    with subprocess.Popen([LOAD_PROGRAM, json.dumps(settings)], stdin=pipe, stdout=pipe, stderr=pipe,
                          text=True) as process:
        try:
            yield Running(process)
        finally:
            process.kill()
