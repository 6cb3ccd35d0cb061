"""Clusters whose streams groups assign tasks promptly."""

import pytest

SMALL = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}

#: The tests wait for assignments, each of which takes several heartbeats.
SHORT_ASSIGNMENT_TIMERS = {
    "group.streams.heartbeat.interval.ms": "500",
    "group.streams.min.heartbeat.interval.ms": "500",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignment.interval.ms": "0",
}
#: A session expires only in a group that asks for it.
LONG_SESSIONS = {"group.streams.session.timeout.ms": "600000", "group.streams.min.session.timeout.ms": "1000"}


@pytest.fixture
def make_cluster(make_cluster):
    """One broker by default, with short assignment timers and long sessions."""
    started = []

    def start(brokers=1, **settings):
        started.append(make_cluster(brokers, **SMALL | SHORT_ASSIGNMENT_TIMERS | LONG_SESSIONS | settings))
        return started[-1]

    yield start
    for cluster in started:
        cluster.assert_no_panic()
