"""Runs `vltava quorum recover` and `vltava quorum rejoin` on stopped nodes."""

import json
import subprocess

from .processes import Broker, binary


def offline(node: Broker, *words: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    """Runs a `vltava quorum` command with the node's settings in the environment, as in a container."""
    variables = {"KAFKA_" + name.upper().replace(".", "_"): value for name, value in node.settings.items()}
    done = subprocess.run([str(binary()), "quorum", *words], env=variables, capture_output=True, text=True,
                          timeout=90, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done


def log_end(node: Broker, *options: str) -> tuple[int, int]:
    """The term and offset that a dry run reports."""
    (row,) = json.loads(offline(node, "recover", "--dry-run", "--output", "json", *options).stdout)
    return row["term"], row["offset"]
