"""Helpers for tests of what a node does with its directories and settings when it starts."""

import hashlib
import json
import re
import subprocess
from pathlib import Path
from typing import Any

from .processes import Broker, binary


def refusal(node: Broker) -> str:
    """Starts a node that must exit with an error, and returns what it logged."""
    before = len(node.log_text())
    node.start()
    assert node.process is not None
    code = node.process.wait(60)
    node.process = None
    logged = node.log_text()[before:]
    assert code == 1, logged
    return logged


def fingerprint(directory: Path) -> dict[Path, str]:
    """Every entry below a directory, with a digest of each file."""
    return {
        path: hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "" for path in directory.rglob("*")
    }


def formation_id(node: Broker) -> str | None:
    """The id of the formation that the node's metadata log belongs to."""
    found = re.search(r"formation.id=(\S+)", (node.data / "__cluster_metadata-0" / "quorum-state").read_text())
    return found[1] if found else None


def command(broker: Broker, *words: str, code: int = 0) -> str:
    """Runs a `vltava` command against one broker. Returns its output, or its error if `code` is not 0."""
    line = [str(binary()), *words, "--bootstrap-server", broker.address, "--timeout", "60"]
    done = subprocess.run(line, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr if code else done.stdout


def rows(broker: Broker, *words: str) -> list[dict[str, Any]]:
    """The report of a `vltava` command."""
    return json.loads(command(broker, *words, "-o", "json"))
