"""Clusters that end with their test."""

import pytest

from harness.processes import Cluster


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
