"""Limits on the rate of connections, and bursts of TLS handshakes."""

import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from harness import wire
from harness.processes import Broker, Cluster, Home, binary, wait_for
from harness.quotas import set_quota
from harness.secure import SecureCluster

RATE = "max.connection.creation.rate"
QUOTA = "connection_creation_rate"


def configs(broker: Broker, arguments: str) -> str:
    command = [str(binary()), "kafka-configs", "--bootstrap-server", broker.address, *arguments.split()]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=60, check=True).stdout


def served(broker: Broker, count: int) -> int:
    """How many of `count` simultaneous connections get a response."""
    answered = 0
    for connection in [broker.connect(60) for _ in range(count)]:
        with connection, suppress(ConnectionError, wire.ConnectionClosed):
            answered += bool(wire.api_versions(connection))
    return answered


def client_hello(*protocols: str) -> bytes:
    context, outgoing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ssl.MemoryBIO()
    context.set_alpn_protocols(protocols)
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


@pytest.mark.parametrize("setting", [RATE, f"listener.name.plaintext.{RATE}"])
def test_connections_above_the_rate_wait(make_cluster: Callable[..., Cluster], setting: str) -> None:
    broker = make_cluster(1, quota_window_num="2").broker(1)
    configs(broker, f"--alter --broker 1 --add-config {setting}=20")
    wait_for("the setting", lambda: setting in configs(broker, "--describe --broker 1"))
    begun = time.monotonic()
    assert served(broker, 41) == 41
    assert time.monotonic() - begun >= 1


def test_connections_above_the_quota_of_their_address_are_closed(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(1, quota_window_num="2", vltava_metadata_snapshot_interval_entries="1")
    broker = cluster.broker(1)
    with broker.connect(60) as admin:
        set_quota(admin, {"ip": None}, QUOTA, 1)
        assert 1 <= served(broker, 40) < 40
        set_quota(admin, {"ip": "::ffff:127.0.0.1"}, QUOTA, 1000)
        assert served(broker, 40) == 40
        set_quota(admin, {"ip": None}, QUOTA, None)
        for entity, key, value, message in [
            ({"ip": "a b"}, QUOTA, 1, "not a valid IP address"),
            ({"ip": None, "user": "alice"}, QUOTA, 1, "should not be combined"),
            ({"ip": None}, "producer_byte_rate", 1, "Invalid configuration key"),
            ({"ip": None}, QUOTA, 1.5, "fractional"),
            ({"ip": None}, QUOTA, 2**31, "too large"),
        ]:
            with pytest.raises(AssertionError, match=message):
                set_quota(admin, entity, key, value)
    broker.kill()
    cluster.start()
    for entity in ("--entity-type ips", "--ip 127.0.0.1"):
        assert configs(broker, f"--describe {entity}") == f"Quota configs for ip '127.0.0.1' are {QUOTA}=1000.0\n"


def test_requests_and_nodes_overtake_a_burst_of_handshakes(tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = SecureCluster(tmp_path, 1, "SSL", vltava_data_threads="1")
        stack.callback(cluster.destroy)
        broker, hello = cluster.start().broker(1), client_hello()
        sockets = []
        for _ in range(6):
            sockets += [stack.enter_context(wire.Connection(broker.port, 60)).socket for _ in range(100)]
            connected = stack.enter_context(broker.connect(60))
            wire.api_versions(connected)
        *clients, node = sockets
        for each in [*sockets, connected.socket]:
            wire.record_arrivals(each)
        broker.pause()
        for client in clients:
            client.sendall(hello)
        node.sendall(client_hello("vltava-node"))
        connected.send(wire.API_VERSIONS, 0, b"")
        broker.resume()
        median = sorted(map(wire.arrival, clients))[len(clients) // 2]
        assert wire.arrival(node) < median and wire.arrival(connected.socket) < median


def test_silent_connections_keep_nobody_from_a_port_that_nodes_share(tmp_path: Path) -> None:
    with ExitStack() as stack:
        cluster = SecureCluster(tmp_path, 1, "SASL_SSL", shared_port=True, vltava_data_threads="16")
        stack.callback(cluster.destroy)
        broker = cluster.broker(1)
        # This allows 64 connections that are not identified yet.
        broker.home = Home("127.0.0.1", ("prlimit", "--nofile=1024"))
        cluster.start()
        for _ in range(100):
            stack.enter_context(wire.Connection(broker.port))
        assert served(broker, 3) == 3
