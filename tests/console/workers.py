"""A real Connect worker for the console to manage."""

import json
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness.processes import binary, wait_for


def worker_get(port: int, path: str) -> Any:
    """The worker's own answer, or None if it has none."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as response:
            return json.load(response)
    except OSError:
        return None


@contextmanager
def running_worker(directory: Path, bootstrap: str, port: int) -> Iterator[None]:
    """A worker without a login, whose connector `lines` copies lines.txt to the topic `lines`."""
    files = {
        "lines.txt": "one\n",
        "worker.properties": f"bootstrap.servers={bootstrap}\nlisteners=http://127.0.0.1:{port}\n"
                             f"vltava.rest.file.directory={directory}\noffset.storage.file.filename=offsets\n"
                             "offset.flush.interval.ms=100\n"
                             "key.converter=org.apache.kafka.connect.storage.StringConverter\n"
                             "value.converter=org.apache.kafka.connect.storage.StringConverter\n",
        "source.properties": f"name=lines\nconnector.class=FileStreamSource\nfile={directory}/lines.txt\ntopic=lines\n",
    }
    for name, text in files.items():
        (directory / name).write_text(text)
    with subprocess.Popen([binary(), "connect-standalone", "worker.properties", "source.properties"],
                          cwd=directory) as worker:
        try:
            wait_for("the worker", lambda: worker_get(port, "/connectors") == ["lines"], 60)
            yield
        finally:
            worker.kill()
