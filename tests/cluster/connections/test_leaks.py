"""A client that leaks connections locks nobody out, and the kernel looks for dead clients."""

import itertools
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from harness import wire
from harness.processes import Home, binary, wait_for

#: A broker with 1,024 files has 384 connections.
MAX_OPEN_FILES, LIMIT = 1024, 384


@pytest.fixture
def connect():
    """Opens a connection that lasts until the end of the test. Returns None if the broker refuses it."""
    with ExitStack() as connections:
        def served(broker, client_id, source="127.0.0.1"):
            connection = wire.Connection(broker.port, source=source, client_id=client_id)
            if is_served(connection):
                return connections.enter_context(connection)
            connection.socket.close()
            return None

        yield served


def is_served(connection):
    try:
        return bool(wire.api_versions(connection))
    except (ConnectionError, wire.ConnectionClosed):
        return False


def leak(connect, broker, source):
    """Opens connections until one is refused."""
    return list(itertools.takewhile(bool, (connect(broker, f"leaky-{n}", source) for n in range(MAX_OPEN_FILES))))


@pytest.mark.parametrize("source", ["127.0.0.9", "127.0.0.1"], ids=["own address", "shared address"])
def test_others_get_in_and_the_culprit_is_named_once(make_cluster, connect, source):
    broker = make_cluster(1, homes=[Home("127.0.0.1", ("prlimit", f"--nofile={MAX_OPEN_FILES}"))]).broker(1)
    leaked = leak(connect, broker, source)
    assert len(leaked) >= LIMIT - 1
    for number in range(100):
        connect(broker, f"leaky-{number}", source)
    assert all(connect(broker, "billing") for _ in range(3))

    culprit = f'client "leaky-*" at {source} holds the most'
    command = [binary(), "doctor", "--bootstrap-server", broker.address]
    assert culprit in subprocess.run(command, capture_output=True, text=True, timeout=60).stdout
    assert broker.log_text().count(culprit) == 1


def test_a_leak_of_busy_connections_up_to_max_connections_locks_nobody_out(make_cluster, connect):
    broker = make_cluster(1, max_connections="40").broker(1)
    wait_for("no connections", lambda: broker.metric("vltava_connections{") == 0)
    leaked = leak(connect, broker, "127.0.0.1")
    assert len(leaked) == 40 and connect(broker, "billing")
    command = [binary(), "clients", "--bootstrap-server", broker.address]
    assert "leaky-39" in subprocess.run(command, capture_output=True, text=True, timeout=60).stdout
    assert all(map(is_served, leaked))


@pytest.mark.long
def test_idle_connections_make_room_and_working_ones_stay(make_cluster, connect):
    broker = make_cluster(1, max_connections="20").broker(1)
    wait_for("no connections", lambda: broker.metric("vltava_connections{") == 0)
    quiet, working = connect(broker, "quiet"), [connect(broker, f"leaky-{number}") for number in range(5)]
    leaked = leak(connect, broker, "127.0.0.1")
    assert len(leaked) == 14

    def admitted():
        assert all(map(is_served, working))
        return broker.metric("vltava_connections{") == 20 and connect(broker, "billing")

    for _ in range(3):
        wait_for("room for a new client", admitted, timeout=60, interval=0.5)
    assert is_served(quiet) and all(map(is_served, working))
    assert [is_served(connection) for connection in leaked].count(False) == 3


def test_connections_have_tcp_keepalive(make_cluster):
    broker = make_cluster(1).broker(1)
    with broker.connect() as connection:
        wire.api_versions(connection)
        ports = [f"{port:04X}" for port in (broker.port, connection.socket.getsockname()[1])]

        def timers():
            rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()]
            return [row[5][:2] for row in rows if [address[-4:] for address in row[1:3]] == ports]

        wait_for("the keepalive timer", lambda: timers() == ["02"], timeout=10)
