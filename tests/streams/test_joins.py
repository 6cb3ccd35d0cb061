"""A join refuses inputs whose keys cannot meet."""

import pytest
from conftest import SMALL, Topics

from harness.processes import SHORT_REBALANCE_DELAY, Cluster


@pytest.fixture
def topics(tmp_path):
    cluster = Cluster(tmp_path / "cluster", 1, **SMALL, **SHORT_REBALANCE_DELAY)
    try:
        yield Topics(cluster.start())
    finally:
        cluster.destroy()


def test_partition_counts_and_partitioners_are_checked(topics, start):
    topics.create("events", "left", "right", "clicks")
    topics.create("profiles", partitions=1)
    failure = start("workloads", workload="parity").failure()
    assert "not co-partitioned: clicks has 2 partitions and profiles has 1" in failure

    topics.admin.delete_topics(["profiles"])["profiles"].result(60)
    topics.create("profiles")
    topics.write("profiles", [{"key": "ann", "value": "x", "partition": index} for index in (0, 1)])
    assert "a key for the join with profiles is in partition" in start("workloads", workload="parity").failure()
