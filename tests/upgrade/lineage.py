"""Writes the data of a broker that has run three times, and a backup from after its first run. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.lineage upgrade/<release>-lineage.tar.gz

The first run's part of the lineage is only in a metadata snapshot, and the last run's only in the metadata log.
"""

import shutil

from harness.metadata_log import first_retained_index, write_entries
from harness.processes import running, wait_for
from harness.recovery import log_end
from harness.topics import create_topic

from . import archives, fixture

BACKUP = "backup"
SNAPSHOT_INTERVAL = "vltava.metadata.snapshot.interval.entries"


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", BACKUP]) as root, running(fixture.single_broker(root)) as old:
        broker = old.broker(1)
        create_topic(old, "events")
        assert fixture.send_event(broker, 0) == ("NONE", 0)
        old.stop()
        shutil.copytree(broker.data, root / BACKUP)
        _, end_of_first_run = log_end(broker)

        broker.settings[SNAPSHOT_INTERVAL] = "10"
        create_topic(old.start(), "filler")
        write_entries(broker, "filler", 30)
        wait_for("a purge", lambda: first_retained_index(broker) > end_of_first_run)
        old.stop()

        del broker.settings[SNAPSHOT_INTERVAL]
        old.start().wait_in_sync("events")
        assert fixture.send_event(broker, 1) == ("NONE", 1)
        old.stop()


if __name__ == "__main__":
    main()
