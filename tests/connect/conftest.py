"""One cluster and one database for the suite, and workers that end with their test."""

import re

import pytest
from database import Database

from harness.connect import DistributedWorker, Worker
from harness.processes import Cluster


def pytest_addoption(parser):
    parser.addoption("--long", action="store_true", help="run the long tests instead of the others")


def pytest_collection_modifyitems(config, items):
    items[:] = [item for item in items if bool(item.get_closest_marker("long")) == config.getoption("--long")]


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    cluster = Cluster(
        tmp_path_factory.mktemp("cluster"),
        group_min_session_timeout_ms="1000",
        offsets_topic_num_partitions="3",
        transaction_state_log_num_partitions="3",
    )
    try:
        yield cluster.start(180)
    finally:
        cluster.destroy()


@pytest.fixture(scope="session")
def database():
    database = Database()
    try:
        database.start()
        yield database
    finally:
        database.destroy()


@pytest.fixture
def name(request):
    """A name for the test's topics, connectors and tables."""
    return re.sub(r"\W", "_", request.node.name.removeprefix("test_"))[:40]


@pytest.fixture
def make_worker(cluster, tmp_path):
    workers = []

    def make(settings=None, kind=Worker, **options):
        if kind in (Worker, DistributedWorker):
            settings = {
                "vltava.rest.file.directory": tmp_path,
                "vltava.restart.backoff.ms": 200,
                "vltava.restart.backoff.max.ms": 1000,
                **(settings or {}),
            }
        workers.append(kind(tmp_path / f"worker-{len(workers)}", cluster.bootstrap, settings=settings, **options))
        return workers[-1]

    yield make
    for worker in workers:
        worker.kill()
        if worker.process is not None:
            print("\n".join(worker.log_text().splitlines()[-40:]))
