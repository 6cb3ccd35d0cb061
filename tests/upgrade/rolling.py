"""Rolls three brokers from an earlier release to a new binary, back, and forward again under acks=all load.

If the new binary has higher feature levels, then finalizes them and checks that the old one can no longer run.
From `tests/`: python -m upgrade.rolling OLD_BINARY NEW_BINARY
"""

import argparse
import os
import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from harness.history import RunningConsumer, RunningProducer, check, read_all
from harness.log_files import assert_replicas_identical
from harness.processes import REPLICATED, Broker, Cluster, wait_for
from harness.startup import command, fingerprint, formation_id, refusal

from .levels import pending

TOPIC, PARTITIONS = "rolling", 3


@contextmanager
def using(binary: Path) -> Iterator[None]:
    """The harness starts this binary within the block."""
    with patch.dict(os.environ, VLTAVA_BINARY=str(binary.resolve())):
        yield


def roll(cluster: Cluster, brokers: list[Broker], producer: RunningProducer) -> None:
    for broker in brokers:
        broker.stop()
        cluster.start().wait_in_sync(TOPIC)
        # Each mix of releases writes metadata and records that the next mix must read.
        command(broker, "topics", "create", f"created-by-{broker.pid}")
        wait_for_writes(producer)
        print(f"broker {broker.node_id} runs {os.environ['VLTAVA_BINARY']}", flush=True)


def wait_for_writes(producer: RunningProducer) -> None:
    moment = time.monotonic() + 1
    wait_for("writes", lambda: all(producer.produced_after(moment, index) for index in range(PARTITIONS)), 60)


def finalize(cluster: Cluster, old: Path) -> None:
    broker = cluster.broker(3)
    properties = broker.data / "meta.properties"
    unfinalized = properties.read_text()
    formed = formation_id(broker)
    print(command(broker, "features", "upgrade"))
    wait_for("the recorded levels", lambda: properties.read_text() != unfinalized)
    wait_for("the formation id", lambda: all(formation_id(node) for node in cluster.brokers))
    assert len({formation_id(node) for node in cluster.brokers}) == 1
    assert formed in (None, formation_id(broker)), "the formation id changed"
    broker.stop()
    with using(old):
        before = fingerprint(broker.data)
        assert re.search("unknown version|needs a newer release", refusal(broker))
        assert fingerprint(broker.data) == before, "the old binary changed a finalized directory"

        # As after a crash between applying the levels and recording them.
        properties.write_text(unfinalized)
        assert re.search("is not known to this release|outside the supported range", refusal(broker))

        broker.wipe()
        broker.start()
        wait_for("the quorum's refusal", lambda: "too old for this cluster" in broker.log_text())
    print("the old binary refuses the finalized directory, and cannot join with an empty one")


def run(cluster: Cluster, old: Path) -> None:
    with using(old):
        command(cluster.start().broker(1), "topics", "create", TOPIC, "--partitions", str(PARTITIONS))
    cluster.wait_in_sync(TOPIC)
    producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=200).start()
    consumer = RunningConsumer(cluster.bootstrap, TOPIC, "readers").start()
    wait_for_writes(producer)
    first, *others = cluster.brokers
    roll(cluster, [first], producer)
    new_levels = pending(first)
    for broker in others:
        for feature, level in new_levels.items():
            refused = command(first, "features", "upgrade", f"{feature}={level}", code=1)
            assert re.search("does not support|only supports", refused), refused
        roll(cluster, [broker], producer)
    with using(old):
        roll(cluster, cluster.brokers, producer)
    roll(cluster, cluster.brokers, producer)
    if new_levels:
        finalize(cluster, old)
        roll(cluster, [cluster.broker(3)], producer)
    else:
        print("both binaries have the same feature levels, so there is nothing to finalize")

    producer.stop()
    log = read_all(cluster.bootstrap, TOPIC, PARTITIONS)
    wait_for("the group to read everything", lambda: log.keys() <= consumer.seen.keys(), 60)
    consumer.stop()
    print(check(producer, log, [consumer]))
    cluster.stop()
    print(f"replicas identical over {assert_replicas_identical(cluster, TOPIC, PARTITIONS)} bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path)
    parser.add_argument("new", type=Path)
    arguments = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="vltava-upgrade-"))
    print(f"data and logs are in {directory}, and are kept if the run fails", flush=True)
    cluster = Cluster(directory, vltava_metadata_snapshot_interval_entries="10", offsets_topic_num_partitions="3",
                      **REPLICATED)
    try:
        with using(arguments.new):
            run(cluster, arguments.old)
    finally:
        cluster.destroy()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
