"""Writes the data of a broker that has returned to Apache Kafka, on which Kafka has not started. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.kafka_return upgrade/<release>-return.tar.gz
"""

import json

from harness.processes import running
from harness.topics import create_topic, produce
from harness.way_back import convert

from . import archives, fixture
from .kafka_import import digests

#: The digests of the release's files before the return.
DIGESTS = "vltava-digests.json"
ORDERS = [b"order %d" % number for number in range(3)]


def main() -> None:
    with archives.workspace(__doc__, ["broker-1/data", DIGESTS]) as root, running(fixture.single_broker(root)) as old:
        create_topic(old, "orders")
        produce(old, "orders", [{"value": value} for value in ORDERS])
        old.stop()
        # The archive keeps none of the reserve's bytes.
        (old.broker(1).data / "vltava-write-reserve").write_bytes(b"")
        (root / DIGESTS).write_text(json.dumps(digests(old)))
        # Kafka's settings name the directory, so they stay out of the archive.
        convert(old, "4.4", "--output", str(root / "kafka.properties"))


if __name__ == "__main__":
    main()
