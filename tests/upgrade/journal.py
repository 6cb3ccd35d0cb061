"""Writes the data of two brokers that lost power: one with `vltava.journal.dir`, and one without. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.journal upgrade/<release>-journal.tar.gz
"""

import shutil
from contextlib import chdir
from pathlib import Path

from harness.processes import LOOPBACK, Cluster, running
from harness.topics import create_topic

from . import archives, fixture
from .power_loss import drop_unsynced_tails

IN_LOG_DIR, ON_VOLUME = "in-log-dir", "on-volume"
SETTING = "vltava.journal.dir"
#: Beside the log directory. The snapshot of the volume lacks the last record.
VOLUME, SNAPSHOT = "journals", "journals-snapshot"
EVENTS = [b"event %d" % sequence for sequence in range(fixture.EVENTS)]


def cluster_of(root: Path, placement: str) -> Cluster:
    cluster = fixture.single_broker(root / placement)
    broker = cluster.broker(1)
    if placement == ON_VOLUME:
        # The log directory has absolute links to the journal. This path is right wherever the archive is unpacked.
        broker.settings[SETTING] = f"/proc/self/cwd/{VOLUME}"
        broker.home = LOOPBACK._replace(enter=("env", f"--chdir={broker.directory}"))
    return cluster


def fill(cluster: Cluster) -> None:
    broker = cluster.broker(1)
    with running(cluster):
        create_topic(cluster, "events")
        for sequence in range(fixture.EVENTS):
            if sequence == fixture.EVENTS - 1 and SETTING in broker.settings:
                shutil.copytree(broker.directory / VOLUME, broker.directory / SNAPSHOT)
            assert fixture.send_event(broker, sequence) == ("NONE", sequence)
    with chdir(broker.directory):
        drop_unsynced_tails(broker.data)


def main() -> None:
    names = [f"{IN_LOG_DIR}/broker-1/data", *(f"{ON_VOLUME}/broker-1/{name}" for name in ("data", VOLUME, SNAPSHOT))]
    with archives.workspace(__doc__, names) as root:
        for placement in (IN_LOG_DIR, ON_VOLUME):
            fill(cluster_of(root, placement))


if __name__ == "__main__":
    main()
