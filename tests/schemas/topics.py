"""Topics, their configs and their raw records."""

from typing import Any

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from harness.processes import Cluster
from harness.topics import consume


def configure(cluster: Cluster, topic: str, configs: dict[str, str]) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    entries = [ConfigEntry(*pair, incremental_operation=AlterConfigOpType.SET) for pair in configs.items()]
    resource = ConfigResource("topic", topic, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(60)


def read(cluster: Cluster, topic: str) -> list[Any]:
    """All messages of the first partition. Any error fails the call."""
    return consume(cluster, topic, is_strict=True)
