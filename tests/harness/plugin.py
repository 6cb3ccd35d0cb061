"""The pytest plugin of every suite: test selection, timeouts, logs of failed tests, and shared fixtures.

Some suites have no Kafka client installed, so this module must not import one, even indirectly.
"""

import os
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from . import process_logs
from .backstop import Backstop
from .processes import Cluster
from .skipping_clock import SkippingClock

#: Replaces the timeout of `pytest.ini` for long tests and for the slow suites.
LONG_TIMEOUT_SECONDS = 1800
SLOW_SUITES = {"containers", "kubernetes"}

LEFT_OUT = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--long", action="store_true", help="run the long tests instead of the others")
    parser.addoption("--with-long", action="store_true", help="run the long tests and the others")
    parser.addini("timeout_grace", "seconds from a test's timeout until the whole run is ended", default="60")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Backstop(float(config.getini("timeout_grace"))))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    unavailable = {name.strip() for name in os.environ.get("TEST_WITHOUT", "").split(",")} - {""}
    config.stash[LEFT_OUT] = []
    selected, deselected = [], []
    for item in items:
        is_long = any(case_id(item) not in mark.kwargs.get("except_ids", ()) for mark in item.iter_markers("long"))
        # A mark would take precedence over --timeout.
        has_timeout = item.get_closest_marker("timeout") is not None or config.getoption("timeout") is not None
        if (is_long or item.path.parent.name in SLOW_SUITES) and not has_timeout:
            item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_SECONDS))
        if is_long != config.getoption("long") and not config.getoption("with_long"):
            deselected.append(item)
        elif needed := unavailable & labels(item):
            config.stash[LEFT_OUT].append(f"left out by TEST_WITHOUT={','.join(sorted(needed))}: {item.nodeid}")
            deselected.append(item)
        else:
            selected.append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


def case_id(item: pytest.Item) -> str | None:
    """The text in brackets after the name of a parametrized test."""
    return item.callspec.id if hasattr(item, "callspec") else None


def labels(item: pytest.Item) -> set[str]:
    """The names of a test's marks, and those of its parameters that are strings."""
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return {mark.name for mark in item.iter_markers()} | {value for value in parameters if isinstance(value, str)}


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    for line in config.stash.get(LEFT_OUT, []):
        terminalreporter.write_line(line)
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and not config.getoption("with_long"):
        terminalreporter.write_line("the tests that are marked long form the suite long-SUITE, or run with --with-long")


def pytest_runtest_logstart() -> None:
    process_logs.forget_ended()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    result = yield
    if result.skipped and not hasattr(result, "wasxfail"):
        result.outcome, result.longrepr = "failed", f"a test must not skip; see TEST_WITHOUT: {result.longrepr}"
    if result.failed:
        result.sections.extend(process_logs.tails())
    return result


@pytest.fixture
def new_cluster(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """`new_cluster(brokers, kind, **options)` returns a cluster that is not started yet. It ends with the test."""
    clusters: list[Cluster] = []
    with ExitStack() as cleanup:
        def new(brokers: int = 3, kind: Callable[..., Cluster] = Cluster, **options: Any) -> Cluster:
            clusters.append(kind(tmp_path / f"cluster-{len(clusters)}", brokers, **options))
            cleanup.callback(clusters[-1].destroy)
            return clusters[-1]

        yield new


@pytest.fixture
def make_cluster(new_cluster: Callable[..., Cluster]) -> Callable[..., Cluster]:
    """Like `new_cluster`, but starts the cluster."""
    return lambda *arguments, **options: new_cluster(*arguments, **options).start()


@pytest.fixture
def clock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SkippingClock:
    """The clock of all programs that the test starts from now on."""
    skipping = SkippingClock(tmp_path)
    for name, value in skipping.environment.items():
        monkeypatch.setenv(name, value)
    return skipping


@pytest.fixture
def report(capsys: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """Prints a line that shows even when the test passes."""
    def print_line(line: str) -> None:
        with capsys.disabled():
            print(f"\n    {line}", end="", flush=True)

    return print_line
