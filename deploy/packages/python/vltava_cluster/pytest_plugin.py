"""The fixture `vltava`, which pytest finds through the package's entry point."""

from collections.abc import Iterator

import pytest

from . import Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "vltava(brokers, settings, timeout): the arguments of this test's cluster")


@pytest.fixture
def vltava(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster for one test. It has three brokers, unless the mark `vltava` gives other arguments."""
    mark = request.node.get_closest_marker("vltava")
    with Cluster(*mark.args, **mark.kwargs) if mark else Cluster() as cluster:
        yield cluster
