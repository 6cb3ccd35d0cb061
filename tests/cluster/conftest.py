"""Clusters for the tests, which end with the test, whatever it did to them."""

import pytest

from harness.processes import REPLICATED, Cluster


@pytest.fixture
def cluster(make_cluster) -> Cluster:
    """Three brokers that vote and serve, with replication factor 3 and a minimum ISR of 2."""
    return make_cluster(**REPLICATED)
