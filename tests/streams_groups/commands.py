"""Runs the binary's commands."""

import subprocess

from harness.processes import Cluster, binary


def vltava(cluster: Cluster, line: str, code: int = 0) -> str:
    """Returns standard output and standard error."""
    command = [str(binary()), *line.split(), "--bootstrap-server", cluster.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def create_topics(cluster: Cluster, partitions: int, *names: str) -> None:
    for name in names:
        vltava(cluster, f"kafka-topics --create --topic {name} --partitions {partitions}")
    cluster.wait_in_sync(*names)
