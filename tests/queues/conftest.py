"""Most tests share one broker. Those that stop brokers or change their settings start their own."""

import itertools

import pytest

from harness.processes import Cluster, running
from share_group import ShareGroup

#: A lock expires only in a group that asks for it.
LONG_LOCKS = {
    "group.share.record.lock.duration.ms": "600000",
    "group.share.max.record.lock.duration.ms": "600000",
}
#: These shorten no timer. They let a test do so for its own group.
LOW_TIMER_BOUNDS = {
    "group.share.min.record.lock.duration.ms": "1",
    "group.share.min.session.timeout.ms": "1",
    "group.share.min.heartbeat.interval.ms": "1",
}
SETTINGS = {"offsets.topic.num.partitions": "1"} | LONG_LOCKS | LOW_TIMER_BOUNDS
NUMBERS = itertools.count()


@pytest.fixture
def make_cluster(make_cluster):
    """One broker by default. Several get a separate controller, so that any of them can stop."""
    started = []

    def start(brokers=1, **settings):
        started.append(make_cluster(brokers, separate_controller=brokers > 1, **SETTINGS, **settings))
        return started[-1]

    yield start
    for cluster in started:
        cluster.assert_no_panic()


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("cluster"), 1, **SETTINGS)) as cluster:
        yield cluster
    cluster.assert_no_panic()


@pytest.fixture
def group(cluster):
    return ShareGroup(cluster, f"jobs-{next(NUMBERS)}")
