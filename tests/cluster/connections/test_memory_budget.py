"""Slow producers and stalled consumers neither exhaust a broker's memory nor keep healthy clients waiting."""

import resource
import ssl
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from harness import wire
from harness.memory_cgroup import memory_cgroup
from harness.processes import Broker, Cluster, wait_for
from harness.secure import SecureCluster

MIB = 1 << 20
FETCH = 1
FETCH_ALL = (struct.pack(">iiiibi", -1, 500, 1, 4 * MIB, 0, 1) + wire.string("t")
             + struct.pack(">iiqi", 1, 0, 0, 4 * MIB))


@pytest.fixture(scope="module")
def batch() -> bytes:
    return wire.record_batch([bytes(900_000)])


class SlowProducer:
    def __init__(self, connection: wire.Connection, frame: bytes) -> None:
        self.connection, self.unsent = connection, memoryview(frame)
        connection.socket.setblocking(False)

    def send(self, count: int) -> None:
        """The broker may push back, or reset the connection."""
        with suppress(BlockingIOError, ConnectionError, ssl.SSLError):
            if self.unsent:
                self.unsent = self.unsent[self.connection.socket.send(self.unsent[:count]):]


def produce_frame(batch: bytes) -> bytes:
    body = struct.pack(">hhih", wire.PRODUCE, 3, 1, -1) + wire.produce_body("t", 0, batch, timeout_ms=60_000)
    return struct.pack(">i", len(body)) + body


def fill_topic(connection: wire.Connection, batch: bytes) -> None:
    wire.metadata(connection, ["t"], create=True)
    for _ in range(5):
        wait_for("an append", lambda: wire.produce(connection, "t", 0, batch)[0] == "NONE")


def crowd(broker: Broker, batch: bytes, clients: int, rounds: int) -> Iterator[None]:
    """Two fifths of the clients never finish a request, and two fifths never read. Yields between their steps."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack, ThreadPoolExecutor(10) as pool:
        healthy, connections = stack.enter_context(broker.connect(60)), []
        fill_topic(healthy, batch)
        for _ in range(clients // 50):
            connections += map(stack.enter_context, pool.map(broker.connect, [60] * 50))
            wire.api_versions(connections[-1])
        unfinished = produce_frame(batch)[:-1000]
        producers = [SlowProducer(connection, unfinished) for connection in connections[0::5] + connections[1::5]]
        for consumer in connections[2::5] + connections[3::5]:
            consumer.send(FETCH, 4, FETCH_ALL)
            yield
        for _ in range(rounds):
            for producer in producers:
                producer.send(50_000)
                yield
            assert wire.produce(healthy, "t", 0, batch, timeout_ms=60_000)[0] == "NONE"
            time.sleep(0.1)
        wait_for("records", lambda: batch[21:] in healthy.call(FETCH, 4, FETCH_ALL).data, timeout=60)
        assert all(wire.api_versions(idle) for idle in connections[4::5])


@pytest.mark.long
def test_a_crowd_stays_within_the_budget(make_cluster: Callable[..., Cluster], batch: bytes) -> None:
    broker = make_cluster(1, vltava_memory_bytes=str(256 * MIB), vltava_data_threads="16").broker(1)
    assert max(broker.resident_bytes() for _ in crowd(broker, batch, clients=1250, rounds=15)) < 256 * MIB
    assert broker.metric("vltava_connection_evictions_total") > 0


def test_producers_that_were_pushed_back_finish(make_cluster: Callable[..., Cluster], batch: bytes) -> None:
    broker, frame = make_cluster(1, queued_max_request_bytes="500000").broker(1), produce_frame(batch)
    with ExitStack() as stack:
        fill_topic(stack.enter_context(broker.connect(60)), batch)
        producers = [SlowProducer(stack.enter_context(broker.connect()), frame) for _ in range(8)]

        def send(count: int) -> bool:
            for producer in producers:
                producer.send(count)
            return not any(producer.unsent for producer in producers)

        waiting = 'vltava_request_pool_waiting_requests{pool="frames"}'
        wait_for("all but one to wait", lambda: not send(4000) and broker.metric(waiting) == 7)
        wait_for("all to be sent", lambda: send(MIB), timeout=60)
        for producer in producers:
            producer.connection.socket.settimeout(60)
            assert wire.produce_result(producer.connection.receive())[0] == "NONE"


@pytest.mark.long
@pytest.mark.cgroup_v1
@pytest.mark.parametrize(("protocol", "threads"), [("PLAINTEXT", "1"), ("PLAINTEXT", "16"), ("SSL", "16")])
def test_five_thousand_clients_fit_into_a_container(
    tmp_path: Path, batch: bytes, report: Callable[[str], None], protocol: str, threads: str,
) -> None:
    with memory_cgroup(512 * MIB) as cgroup, ExitStack() as stack:
        cluster = SecureCluster(tmp_path, 1, protocol, vltava_data_threads=threads, connections_max_idle_ms="-1")
        stack.callback(cluster.destroy)
        broker = cluster.broker(1)
        broker.home = cgroup.home
        cluster.start()
        steps = enumerate(crowd(broker, batch, clients=5000, rounds=30))
        peak = max(cgroup.unreclaimable_bytes() for step, _ in steps if step % 20 == 0)
        report(f"peak {peak // MIB} MiB, {broker.metric('vltava_connection_evictions_total'):.0f} evictions")
        assert peak < broker.metric("vltava_memory_budget_bytes") == 512 * MIB
        assert "asking to be fenced" not in broker.log_text()
