"""Most tests share one broker. Those that stop brokers or change their settings start their own."""

import itertools

import pytest

from harness.processes import Cluster
from share_group import ShareGroup

#: A lock expires only in a group that asks for it.
SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.share.record.lock.duration.ms": "600000",
    "group.share.max.record.lock.duration.ms": "600000",
    "group.share.min.record.lock.duration.ms": "1",
    "group.share.min.session.timeout.ms": "1",
    "group.share.min.heartbeat.interval.ms": "1",
}
NUMBERS = itertools.count()


def clusters(tmp_path_factory):
    started = []

    def start(brokers=1, **settings):
        started.append(Cluster(tmp_path_factory.mktemp("cluster"), brokers, brokers > 1, **SETTINGS, **settings))
        return started[-1].start()

    yield start
    for cluster in started:
        cluster.destroy()
    assert not [node.log_file for cluster in started for node in cluster.nodes if "panicked" in node.log_text()]


make_cluster = pytest.fixture(clusters, name="make_cluster")
make_shared_cluster = pytest.fixture(clusters, name="make_shared_cluster", scope="session")


@pytest.fixture(scope="session")
def cluster(make_shared_cluster):
    return make_shared_cluster()


@pytest.fixture
def group(cluster):
    return ShareGroup(cluster, f"jobs-{next(NUMBERS)}")
