"""Clusters that end with their test."""

import pytest

from harness.processes import Cluster


def pytest_addoption(parser):
    parser.addoption("--long", action="store_true", help="run the long tests instead of the others")


def pytest_collection_modifyitems(config, items):
    items[:] = [item for item in items if bool(item.get_closest_marker("long")) == config.getoption("--long")]


@pytest.fixture
def start(tmp_path):
    clusters = []

    def start_cluster(kind=Cluster, brokers=1, **settings):
        settings |= {"offsets_topic_num_partitions": "2", "transaction_state_log_num_partitions": "1"}
        clusters.append(kind(tmp_path / f"cluster-{len(clusters)}", brokers, **settings))
        return clusters[-1].start(240)

    yield start_cluster
    for cluster in clusters:
        cluster.destroy()
