"""Runs the `vltava` program as a command line tool."""

import subprocess
from typing import Any

from .processes import Cluster, binary

TIMEOUT = 180


def run_vltava(*arguments: object, code: int | None = 0, **options: Any) -> subprocess.CompletedProcess[str]:
    """Checks the exit code, unless `code` is None. `options` go to `subprocess.run`."""
    command = [str(binary()), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, **{"timeout": TIMEOUT, **options})
    assert code in (None, done.returncode), f"exit code {done.returncode}: {command}\n{done.stdout}{done.stderr}"
    return done


def vltava(cluster: Cluster, *arguments: object, code: int | None = 0, **options: Any) -> str:
    """Runs a command against the cluster, and returns its standard output."""
    return run_vltava(*arguments, "--bootstrap-server", cluster.bootstrap, code=code, **options).stdout
