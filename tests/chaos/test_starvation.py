"""Starvation stops a process, and never leaves it stopped."""

import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from chaos.starvation import Starvation
from harness.processes import Broker, wait_for

#: A stall that would outlast the test's timeout.
ENDLESS = 1e6


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    """An idle process in a broker's place."""
    broker = Broker(1, tmp_path, {}, None)
    broker.process = subprocess.Popen(["sleep", "600"])
    yield broker
    broker.kill()


def test_stop_ends_a_stall(broker: Broker) -> None:
    starvation = Starvation([broker], ENDLESS, random.Random(1), limit=ENDLESS)
    wait_for("the process to be stopped", lambda: broker.thread_states() == ["T"])
    starvation.stop()
    assert broker.thread_states() != ["T"]


def test_starvation_ends_at_its_limit(broker: Broker) -> None:
    starvation = Starvation([broker], ENDLESS, random.Random(1), limit=0.2)
    for thread in starvation.threads:
        thread.join()
    assert broker.thread_states() != ["T"]
