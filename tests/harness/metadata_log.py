"""Grows the metadata log, and reads how far a node has purged it."""

import re
from itertools import count

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from .processes import Broker

_RETENTION_MS = count(10**9)


def write_entries(via: Broker, topic: str, entries: int) -> int:
    """Changes the topic's `retention.ms` that many times, and returns the last value."""
    admin = AdminClient({"bootstrap.servers": via.address, "log_level": 0})
    for _ in range(entries):
        value = next(_RETENTION_MS)
        entry = ConfigEntry("retention.ms", str(value), incremental_operation=AlterConfigOpType.SET)
        change = ConfigResource("topic", topic, incremental_configs=[entry])
        admin.incremental_alter_configs([change], broker=via.node_id)[change].result(60)
    return value


def first_retained_index(node: Broker) -> int:
    purged = re.search(r"^purged=\d+,(\d+)", (node.data / "__cluster_metadata-0/quorum-state").read_text(), re.M)
    return int(purged[1]) + 1 if purged else 0
