"""Clusters that serve the registry, and the console suite's browser."""

import pytest

from console.conftest import browser, page  # noqa: F401
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running
from schemas.rest import SETTINGS, Registry


@pytest.fixture(params=[pytest.param(False, id="short"), pytest.param(True, id="long", marks=pytest.mark.long)])
def long(request):
    """A test that uses this runs twice: the long variant has more seeds or more kills."""
    return request.param


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """One broker that the tests share. Each uses topics and subjects of its own, and no global config or mode."""
    with running(Cluster(tmp_path_factory.mktemp("shared"), 1, **SETTINGS, **SHORT_REBALANCE_DELAY)) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def broker(cluster):
    return cluster.brokers[0]


@pytest.fixture(scope="session")
def registry(broker):
    return Registry(broker)


@pytest.fixture
def new_cluster(new_cluster):
    """One broker by default, with a registry."""
    return lambda brokers=1, **settings: new_cluster(brokers, **SETTINGS | settings)
