"""Vltava's command line."""

import os
import subprocess


from harness.commands import run_vltava
from harness.processes import Cluster
from harness.topics import produce


def attempt(cluster: Cluster, *arguments: object, lines: str = "") -> subprocess.CompletedProcess[str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("VLTAVA_")}
    return run_vltava(*arguments, "--bootstrap-server", cluster.bootstrap, "--timeout", "90", code=None, input=lines,
                      env=environment, encoding="utf-8", timeout=240)


def success(cluster: Cluster, *arguments: object, lines: str = "") -> str:
    done = attempt(cluster, *arguments, lines=lines)
    assert done.returncode == 0, done.stderr
    return done.stdout


def failure(cluster: Cluster, *arguments: object, lines: str = "") -> str:
    done = attempt(cluster, *arguments, lines=lines)
    assert done.returncode == 1, done
    return done.stderr


def write(cluster: Cluster, topic: str, values: list[bytes], headers: dict[str, bytes] | None = None) -> None:
    """Writes raw values, which the command line cannot."""
    produce(cluster, topic, ({"value": value, "partition": 0, "headers": headers} for value in values))
