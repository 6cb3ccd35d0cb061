"""One cluster and one database for the suite, and workers that end with their test."""

import re

import pytest
from database import Database

from harness.connect import DistributedWorker, Worker
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster

#: Many tests wait for a failed task to restart.
SHORT_RESTART_BACKOFF = {"vltava.restart.backoff.ms": 200, "vltava.restart.backoff.max.ms": 1000}


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    cluster = Cluster(
        tmp_path_factory.mktemp("cluster"),
        group_min_session_timeout_ms="1000",
        offsets_topic_num_partitions="3",
        transaction_state_log_num_partitions="3",
        **REPLICATED, **SHORT_REBALANCE_DELAY,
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
    """Makes a worker that is not started yet. Vltava's have a short restart back-off."""
    workers = []

    def make(settings=None, kind=Worker, **options):
        if kind in (Worker, DistributedWorker):
            settings = {"vltava.rest.file.directory": tmp_path, **SHORT_RESTART_BACKOFF, **(settings or {})}
        workers.append(kind(tmp_path / f"worker-{len(workers)}", cluster.bootstrap, settings=settings, **options))
        return workers[-1]

    yield make
    for worker in workers:
        worker.kill()
