"""Clusters with short sessions."""

import pytest

from harness.processes import Cluster

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.min.heartbeat.interval.ms": "500",
    "group.streams.min.session.timeout.ms": "1000",
    "group.streams.session.timeout.ms": "600000",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignment.interval.ms": "0",
}


@pytest.fixture
def make_cluster(tmp_path_factory):
    started = []

    def start(brokers=1, **settings):
        started.append(Cluster(tmp_path_factory.mktemp("cluster"), brokers, **SETTINGS | settings))
        return started[-1].start()

    yield start
    for cluster in started:
        cluster.destroy()
    assert not [node.log_file for cluster in started for node in cluster.nodes if "panicked" in node.log_text()]
