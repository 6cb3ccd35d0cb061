"""Writes the data of a killed broker whose import from Apache Kafka is not finalized. From `tests/`:

    VLTAVA_BINARY=<the released binary> TOOLS_CLASS_PATH=../target/clients/kafka-broker/classpath.txt \\
        python -m upgrade.kafka_import upgrade/<release>-import.tar.gz
"""

import json
from typing import Any

from harness.kafka import KafkaCluster
from harness.processes import Cluster, running
from harness.takeover import checksums, successor
from harness.topics import create_topic, produce

from . import archives, fixture

#: The digests of Kafka's files before the import.
DIGESTS = "kafka-digests.json"
FROM_KAFKA, FROM_RELEASE = [b"kafka %d" % number for number in range(3)], b"after the import"


def digests(cluster: Cluster) -> dict[str, str]:
    return {str(path.relative_to(cluster.directory)): digest for path, digest in checksums(cluster).items()}


def main() -> None:
    settings: dict[str, Any] = fixture.SETTINGS
    with archives.workspace(__doc__, ["broker-1/data", DIGESTS]) as root:
        with running(KafkaCluster(root, **settings)) as kafka:
            create_topic(kafka, "orders", segment_ms="1000", max_message_bytes="12345")
            for offset, value in enumerate(FROM_KAFKA):
                # The timestamps roll the segments, and the import links the closed ones.
                produce(kafka, "orders", [{"value": value, "timestamp": 1 + offset * 10_000}])
            kafka.stop()
        (root / DIGESTS).write_text(json.dumps(digests(kafka)))
        with running(successor(kafka, **settings)) as old:
            produce(old, "orders", [{"value": FROM_RELEASE}])


if __name__ == "__main__":
    main()
