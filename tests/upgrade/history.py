"""Writes the data of a stopped broker with its history, and that history as the release listed it. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.history upgrade/<release>-history.tar.gz
"""

import json
from typing import Any

from harness.processes import Broker, running, wait_for
from harness.startup import command, rows
from harness.topics import create_topic, produce

from . import archives, fixture

LISTED = "history.json"
VIEWS = ((), ("--broker", "1"), ("--topic", "orders"), ("--group", "billing"))
#: One for each kind of subject.
METRICS = {"node.disk_used", "topic.size", "partition.records_in", "writer.records_in", "group.lag", "client.requests"}


def samples(broker: Broker) -> list[dict[str, Any]]:
    """The recorded values of the last hour."""
    return [{"metric": series["metric"], "subject": series["subject"], "value": value,
             "time_ms": series["start_ms"] + index * series["step_ms"]}
            for view in VIEWS for series in rows(broker, "history", *view)
            for index, value in enumerate(series["values"]) if value is not None]


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", LISTED]) as root, running(fixture.single_broker(root)) as old:
        broker = old.broker(1)
        create_topic(old, "orders", 2)
        command(broker, "groups", "reset", "billing", "--topic", "orders", "--to", "earliest", "--execute")

        def has_all_metrics() -> bool:
            produce(old, "orders", [{"value": b"order", "partition": 0}])
            return {sample["metric"] for sample in samples(broker)} >= METRICS

        wait_for("the samples", has_all_metrics, 180, 1)
        (root / LISTED).write_text(json.dumps(samples(broker)))
        old.stop()


if __name__ == "__main__":
    main()
