"""Object stores, and clusters that use them."""

import shutil
import uuid
from contextlib import ExitStack, contextmanager

import pytest

from harness.object_store import FileStore, S3Server, S3Store
from harness.processes import Cluster

#: The tests wait for uploads, local retention and deletions, which by default take from minutes to days.
SHORT_TIERING_TIMERS = {
    "remote.log.manager.task.interval.ms": "200",
    "vltava.remote.storage.upload.interval.ms": "500",
    "vltava.remote.storage.sweep.interval.ms": "500",
    "vltava.remote.storage.deletion.grace.ms": "200",
    "vltava.remote.storage.merge.interval.ms": "0",
    "log.retention.check.interval.ms": "200",
    "log.segment.delete.delay.ms": "0",
}
SMALL = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "1"}


def pytest_collection_modifyitems(items):
    # The others run while the server starts.
    items.sort(key=lambda item: not {"s3", "store"}.isdisjoint(item.fixturenames))


@pytest.fixture(scope="session", autouse=True)
def s3_server(tmp_path_factory):
    server = S3Server(tmp_path_factory.mktemp("seaweedfs")).launch()
    yield server
    server.kill()
    shutil.rmtree(server.directory)


@pytest.fixture
def s3(s3_server):
    return S3Store(s3_server.wait_ready(), f"tests/{uuid.uuid4().hex}")


@pytest.fixture
def files(tmp_path):
    yield FileStore(tmp_path / "object store")
    shutil.rmtree(tmp_path / "object store", ignore_errors=True)


@pytest.fixture(params=["s3", pytest.param("files", marks=pytest.mark.long)])
def store(request):
    return request.getfixturevalue(request.param)


@contextmanager
def running_checked(cluster):
    """Afterwards, removes the brokers' data and checks that none has panicked."""
    try:
        yield cluster.start(120)
    finally:
        cluster.destroy()
        for node in cluster.nodes:
            shutil.rmtree(node.data, ignore_errors=True)
    cluster.assert_no_panic()


@pytest.fixture
def start(tmp_path):
    """`start(store, brokers, **settings)` returns a running cluster. Without a store, tiered storage is off.

    It has short tiering timers, unless `timers` replaces them. `timers={}` leaves the defaults.
    """
    with ExitStack() as clusters:
        def start_cluster(store, brokers=1, kind=Cluster, timers=SHORT_TIERING_TIMERS, **settings):
            directory = tmp_path / f"cluster-{len(list(tmp_path.glob('cluster-*')))}"
            settings = SMALL | timers | (store.settings if store else {}) | settings
            return clusters.enter_context(running_checked(kind(directory, brokers, **settings)))

        yield start_cluster
