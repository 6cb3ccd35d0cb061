"""Writes a broker with the three topics of two groups of Connect workers, and their connectors' files. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.workers upgrade/<release>-workers.tar.gz
"""

from typing import Any

from harness.connect import DistributedWorker, Worker, group_settings
from harness.processes import wait_for
from harness.startup import command

from . import archives
from .all_features import LINES, Installation

#: Each group's `exactly.once.source.support`. Its connectors copy through a topic that has the group's name.
GROUPS = {"at-least-once": "disabled", "exactly-once": "enabled"}
STATES = {"source": "STOPPED", "running": "RUNNING", "paused": "PAUSED"}
FILES = ("input.txt", "running.txt", "paused.txt")


def worker_of(installation: Installation, group: str) -> DistributedWorker:
    """A worker that has not started yet."""
    directory = installation.directory / group
    return DistributedWorker(directory, installation.broker.address, {
        **group_settings(group),
        **{f"{kind}.storage.replication.factor": 1 for kind in ("config", "offset", "status")},
        "exactly.once.source.support": GROUPS[group],
        "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        "vltava.rest.file.directory": directory,
        "offset.flush.interval.ms": 100,
    })


def connectors(group: str) -> dict[str, dict[str, str]]:
    """A sink's consumer group is named after the connector, so the groups of workers must not share names."""
    sink = {"connector.class": "FileStreamSink", "topics": group}
    configs = {
        "source": {"connector.class": "FileStreamSource", "file": "input.txt", "topic": group},
        "running": sink | {"file": "running.txt"},
        "paused": sink | {"file": "paused.txt"},
    }
    return {role: config | {"name": f"{group}-{role}"} for role, config in configs.items()}


def get(worker: Worker, name: str, resource: str) -> Any:
    status, body = worker.call("GET", f"/connectors/{name}/{resource}")
    assert status == 200, body
    return body


def wait_state(worker: Worker, name: str, state: str) -> None:
    def has_state() -> bool:
        code, status = worker.call("GET", f"/connectors/{name}/status")
        return code == 200 and {part["state"] for part in [status["connector"], *status["tasks"]]} == {state}

    wait_for(f"{name} to be {state}", has_state, 60)


def fill(old: Installation, group: str) -> None:
    command(old.broker, "topics", "create", group)
    worker, configs = worker_of(old, group), connectors(group)
    (worker.directory / "input.txt").write_text(LINES)
    try:
        worker.start()
        for config in configs.values():
            worker.create(config)
        worker.create(configs["running"] | {"name": f"{group}-deleted", "file": "deleted.txt"})
        wait_for("the copies", lambda: all((worker.directory / file).read_text() == LINES for file in FILES), 60)
        assert worker.call("DELETE", f"/connectors/{group}-deleted")[0] == 204
        assert worker.call("PUT", f"/connectors/{group}-paused/pause")[0] == 202
        assert worker.call("PUT", f"/connectors/{group}-source/stop")[0] == 204
        for role, state in STATES.items():
            wait_state(worker, f"{group}-{role}", state)
        worker.stop()
    finally:
        worker.kill()


def main() -> None:
    files = [f"{group}/{file}" for group in GROUPS for file in FILES]
    with archives.workspace(__doc__, ["broker-1/data", *files]) as root:
        old = Installation(root)
        try:
            old.cluster.start()
            for group in GROUPS:
                fill(old, group)
        finally:
            old.cluster.destroy()


if __name__ == "__main__":
    main()
