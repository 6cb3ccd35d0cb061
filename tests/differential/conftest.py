"""One Kafka cluster and one Vltava cluster with the same settings, shared by all tests."""

import pytest

from harness.kafka import KafkaCluster
from harness.processes import Cluster


@pytest.fixture(scope="session")
def kafka(tmp_path_factory):
    cluster = KafkaCluster(tmp_path_factory.mktemp("kafka"), 1)
    try:
        yield cluster.start()
    finally:
        cluster.destroy()


@pytest.fixture(scope="session")
def vltava(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("vltava"), 1)
    try:
        yield cluster.start()
    finally:
        cluster.destroy()
