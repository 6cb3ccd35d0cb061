"""The fixture `vltava`, which pytest finds through the package's entry point."""

import inspect
import json
from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Any

import pytest

from . import Cluster, ClusterError

#: The cluster of the fixture `vltava`, by test. If a fixture that uses it fails, the test's arguments lack it.
_clusters: dict[object, Cluster] = {}


def pytest_configure(config: pytest.Config) -> None:
    arguments = "brokers, settings, timeout, topics, secure, apply, shared"
    config.addinivalue_line("markers", f"vltava({arguments}): the arguments of this test's cluster")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the logs of every cluster among the fixtures of a failed test to its report."""
    report = (yield).get_result()
    if report.failed:
        fixtures = [_clusters.get(item), *(getattr(item, "funcargs", None) or {}).values()]
        # `isinstance` would accept a mock, and evaluate a lazy object.
        clusters: set[Any] = {it for it in fixtures if issubclass(type(it), Cluster)}
        for cluster in clusters:
            with suppress(ClusterError):
                report.sections.append(("Vltava's brokers", cluster.logs()))
    if report.when == "teardown":
        _clusters.pop(item, None)


@pytest.fixture(scope="session")
def _vltava_shared_clusters() -> Iterator[dict[str, Cluster]]:
    clusters: dict[str, Cluster] = {}
    yield clusters
    for cluster in clusters.values():
        cluster.stop()


@pytest.fixture
def vltava(request: pytest.FixtureRequest, _vltava_shared_clusters: dict[str, Cluster]) -> Iterator[Cluster]:
    """A cluster for one test. It has three brokers, unless the mark `vltava` gives other arguments.

    Tests with `shared=True` and the same arguments, except for `topics`, get the same cluster. It recovers after each.
    """
    mark = request.node.get_closest_marker("vltava")
    positional, named = (mark.args, dict(mark.kwargs)) if mark else ((), {})
    if not named.pop("shared", False):
        with Cluster(*positional, **named) as cluster:
            _clusters[request.node] = cluster
            yield cluster
        return
    topics = named.pop("topics", None) or {}
    arguments = inspect.signature(Cluster).bind(*positional, **named)
    arguments.apply_defaults()
    key = json.dumps(arguments.arguments, sort_keys=True, default=str)
    if key not in _vltava_shared_clusters:
        _vltava_shared_clusters[key] = Cluster(*positional, **named)
    cluster = _clusters[request.node] = _vltava_shared_clusters[key]
    for topic in topics.items():
        cluster.create_topic(*topic)
    yield cluster
    try:
        cluster.recover()
    except ClusterError:
        # The next test gets a new cluster.
        _vltava_shared_clusters.pop(key).stop()
