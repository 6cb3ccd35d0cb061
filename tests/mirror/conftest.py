"""Clusters that end with their test."""

import pytest

from harness.processes import Cluster


@pytest.fixture
def start(new_cluster):
    """Starts a cluster with small internal topics."""
    def start_cluster(kind=Cluster, brokers=1, **settings):
        settings |= {"offsets_topic_num_partitions": "2", "transaction_state_log_num_partitions": "1"}
        return new_cluster(brokers, kind, **settings).start(240)

    return start_cluster
