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


@pytest.fixture
def adopt(new_cluster):
    """Makes a cluster that has taken over another's directories end with the test."""
    return lambda cluster: new_cluster(0, lambda *_: cluster)
