"""Groups of distributed workers."""

import json
from collections.abc import Callable, Sequence
from typing import Any


from harness.connect import TIMEOUT, DistributedWorker, Settings, Worker, group_settings
from harness.processes import Cluster, wait_for
from harness.topics import consume

#: A lost worker's tasks move within seconds.
SHORT_SESSIONS: Settings = {
    "session.timeout.ms": 4000,
    "heartbeat.interval.ms": 300,
    "scheduled.rebalance.max.delay.ms": 0,
    "offset.flush.interval.ms": 200,
    "consumer.session.timeout.ms": 3000,
    "consumer.heartbeat.interval.ms": 300,
}


def start_group(
    make_worker: Callable[..., DistributedWorker], group: str, size: int, settings: Settings | None = None
) -> list[DistributedWorker]:
    """The first worker is the leader."""
    common = {**group_settings(group), **SHORT_SESSIONS, **(settings or {})}
    workers = [make_worker(common, DistributedWorker) for _ in range(size)]
    for worker in workers:
        worker.start()
    return workers


def owner(workers: Sequence[DistributedWorker], connector: str) -> DistributedWorker:
    """Waits until one of the workers runs the connector's task, as the first of them sees it."""

    def find() -> DistributedWorker | None:
        task = workers[0].task(connector)
        return next((it for it in workers if (task.get("state"), task.get("worker_id")) == ("RUNNING", it.id)), None)

    try:
        found: DistributedWorker = wait_for(f"{connector} to run", find, TIMEOUT, interval=0.2)
    except AssertionError as error:
        raise AssertionError(f"{error}: {workers[0].task(connector)}") from None
    return found


def wait_for_state(worker: Worker, connector: str, state: str) -> None:
    def has_state() -> bool:
        status = worker.call("GET", f"/connectors/{connector}/status")[1]
        return (
            {part["state"] for part in [status["connector"], *status["tasks"]]} == {state}
            if "tasks" in status
            else False
        )

    wait_for(f"{connector} to be {state}", has_state, TIMEOUT, interval=0.2)


def stored(cluster: Cluster, topic: str) -> dict[str, Any]:
    """What compaction would leave of a storage topic."""
    records = [record for index in cluster.topic(topic) for record in consume(cluster, topic, partitions=[index])]
    values = {(record.key() or b"").decode(): record.value() for record in records}
    return {key: json.loads(value) for key, value in values.items() if value is not None}
