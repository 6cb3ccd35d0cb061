"""Writes the data of a broker that lost power with a journal file above 64 MiB. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.large_journal upgrade/<release>-large-journal.tar.gz
"""

from harness.processes import running
from harness.topics import create_topic, produce

from . import archives, fixture
from .power_loss import drop_unsynced_tails

#: A file may take 512 KiB for each partition. The records take 75 MiB of those 80.
PARTITIONS, OFFSETS, VALUE_BYTES = 160, 15, 32 << 10


def value(partition: int, offset: int) -> bytes:
    """The padding compresses well in the archive."""
    return (b"record %d of %d" % (offset, partition)).ljust(VALUE_BYTES, b".")


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data"]) as root:
        old = fixture.single_broker(root)
        # A checkpoint would recycle the file.
        old.broker(1).settings["log.flush.offset.checkpoint.interval.ms"] = str(2**31 - 1)
        with running(old):
            create_topic(old, "events", PARTITIONS)
            for offset in range(OFFSETS):
                records = [{"partition": index, "value": value(index, offset)} for index in range(PARTITIONS)]
                # With one request in flight, no early commit goes to the other file.
                produce(old, "events", records, max_in_flight=1)
        drop_unsynced_tails(old.broker(1).data)


if __name__ == "__main__":
    main()
