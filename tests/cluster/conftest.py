"""Clusters for the tests, which end with the test, whatever it did to them."""

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from harness.history import EAGER
from harness.processes import REPLICATED, Cluster


@pytest.fixture
def cluster(make_cluster) -> Cluster:
    """Three brokers that vote and serve, with replication factor 3 and a minimum ISR of 2."""
    return make_cluster(**REPLICATED)


def create_topic(cluster: Cluster, name: str, partitions: int = 1, replicas: int = 3, **configs: str) -> None:
    """Creates a topic and waits until all its replicas are in sync."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    named = {key.replace("_", "."): value for key, value in configs.items()}
    topic = NewTopic(name, partitions, replicas, config=named)
    admin.create_topics([topic], operation_timeout=20)[name].result(30)
    cluster.wait_in_sync(name)
