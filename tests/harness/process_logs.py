"""The log files of the processes that the current test uses, for the report of its failure."""

import os
import subprocess
from pathlib import Path
from typing import Any

TAIL_LINES = 40
TAIL_BYTES = 64 << 10

_writers: dict[Path, subprocess.Popen[Any]] = {}


def register(log: Path, process: subprocess.Popen[Any]) -> None:
    _writers[log] = process


def forget_ended() -> None:
    """Called before each test. The processes that remain belong to fixtures that tests share."""
    for log, process in list(_writers.items()):
        if process.poll() is not None:
            del _writers[log]


def kill_all() -> None:
    for process in list(_writers.values()):
        process.kill()


def tails() -> list[tuple[str, str]]:
    """A title and the last lines of each log."""
    return [(f"end of {log} ({_state(process)})", _tail(log)) for log, process in list(_writers.items())]


def _state(process: subprocess.Popen[Any]) -> str:
    return "running" if process.poll() is None else f"exit code {process.returncode}"


def _tail(log: Path) -> str:
    # Opening a named pipe would block.
    if not log.is_file():
        return "not a regular file"
    try:
        with log.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
            return "\n".join(file.read(TAIL_BYTES).decode(errors="replace").splitlines()[-TAIL_LINES:])
    except OSError as error:
        return str(error)
