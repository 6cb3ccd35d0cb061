"""Fixtures that the security tests share."""

from collections.abc import Iterator

import pytest

from harness import certificates
from harness.every_login import SMALL_WITH_LONG_SESSION, EveryLogin
from harness.processes import SHORT_REBALANCE_DELAY, Broker


@pytest.fixture(scope="session")
def authority() -> certificates.Authority:
    return certificates.shared()


@pytest.fixture(scope="session")
def every_login(tmp_path_factory) -> Iterator[EveryLogin]:
    cluster = EveryLogin(tmp_path_factory.mktemp("every-login"), **SMALL_WITH_LONG_SESSION, **SHORT_REBALANCE_DELAY)
    try:
        yield cluster.start()
    finally:
        cluster.destroy()


@pytest.fixture
def nodes() -> Iterator[list[Broker]]:
    """Nodes added to this list are killed after the test."""
    started: list[Broker] = []
    yield started
    for node in started:
        node.kill()
