"""One cluster and one database for the suite, and workers that end with their test."""

import os
import re
import subprocess
import tempfile
from pathlib import Path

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


@pytest.fixture(scope="session")
def newest_postgres():
    """The programs of conda-forge's PostgreSQL, in a copy that the server's user can read."""
    with tempfile.TemporaryDirectory(prefix="vltava-postgres-programs-") as directory:
        Path(directory).chmod(0o755)
        source, copy = Path(os.environ["NEWEST_POSTGRES"]).parent, Path(directory, "copy")
        clone = ["micromamba", "create", "-qy", "--offline", "-c", "conda-forge", "-p", copy, "--clone", source]
        subprocess.run(clone, check=True)
        yield copy / "bin"


@pytest.fixture
def make_server(request):
    """Starts a server of the test's own: Debian's, or the newest."""
    servers = []

    def make(version="debian"):
        servers.append(Database(request.getfixturevalue("newest_postgres") if version == "newest" else None))
        servers[-1].start()
        return servers[-1]

    yield make
    for server in servers:
        server.destroy()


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
