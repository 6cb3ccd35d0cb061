"""Writes the data of a broker with a complete scrub, an interrupted one and an idle producer. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.jobs upgrade/<release>-jobs.tar.gz
"""

from pathlib import Path

from harness.processes import Broker, Cluster, running, wait_for
from harness.topics import create_topic, produce

from . import archives, fixture

PROGRESS = "vltava-job-progress"
#: Of each of the two scrubbed topics. A segment has one record.
CLOSED_SEGMENTS = 5
#: This segment is large, so a slow scrub stays in it.
INTERRUPTED_AT = 2


def single_broker(directory: Path) -> Cluster:
    """The retention check expires the producers and saves the progress."""
    cluster = fixture.single_broker(directory)
    cluster.broker(1).settings["log.retention.check.interval.ms"] = "500"
    return cluster


def write_segments(cluster: Cluster, topic: str) -> None:
    create_topic(cluster, topic, segment_ms="1000")
    for offset in range(CLOSED_SEGMENTS + 1):
        record = {"value": b"x" * (300_000 if offset == INTERRUPTED_AT else 1), "timestamp": 1 + offset * 10_000}
        produce(cluster, topic, [record], enable_idempotence=False)


def saved_offsets(broker: Broker, topic: str) -> list[str]:
    """The scrub's next offset, and the offset below which the producers are idle."""
    topic_id = (broker.data / f"{topic}-0/partition.metadata").read_text().split()[-1]
    lines = (broker.data / PROGRESS).read_text().splitlines()
    return next((line.split()[3::2] for line in lines if line.startswith(topic_id)), [])


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data"]) as root, running(single_broker(root)) as old:
        broker = old.broker(1)
        write_segments(old, "scrubbed")
        create_topic(old, "events")
        assert fixture.send_event(broker, 0) == ("NONE", 0)
        old.stop()

        old.start()
        wait_for("the scrub", lambda: "scrubbed closed segments" in broker.log_text())
        wait_for("the idle producer", lambda: saved_offsets(broker, "events") == ["0", "1"], 90)
        write_segments(old, "interrupted")
        old.stop()

        broker.settings["vltava.scrub.bytes.per.second"] = "1024"
        old.start()
        wait_for("the first segments", lambda: saved_offsets(broker, "interrupted") == [str(INTERRUPTED_AT), "-"], 90)
        old.stop()


if __name__ == "__main__":
    main()
