"""Runs the binary's commands."""


from harness.commands import run_vltava
from harness.processes import Cluster


def run_line(cluster: Cluster, line: str, code: int = 0) -> str:
    """Returns standard output and standard error."""
    done = run_vltava(*line.split(), "--bootstrap-server", cluster.bootstrap, code=code)
    return done.stdout + done.stderr


def create_topics(cluster: Cluster, partitions: int, *names: str) -> None:
    for name in names:
        run_line(cluster, f"kafka-topics --create --topic {name} --partitions {partitions}")
    cluster.wait_in_sync(*names)
