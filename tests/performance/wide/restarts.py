"""A rolling restart and then a kill, under a fixed rate."""

import asyncio
import struct
import time
from collections.abc import Callable
from pathlib import Path
from signal import SIGKILL, SIGTERM, Signals
from typing import Any

from harness import wire
from harness.processes import Broker, wait_for

from ..rig.brokers import Brokers
from ..rig.markdown import bold, number, progress, table
from .producer import TIMEOUT_SECONDS, Producer, latency_ms

PERCENTILES = {"p50, ms": 50, "p99, ms": 99, "longest, ms": 100}
#: Decoding the metadata of thousands of partitions delays the producer.
POLL_SECONDS = 0.25


async def measure(brokers: Brokers, producer: Producer, bytes_per_second: float, pause_seconds: float) -> str:
    nodes = brokers.cluster.brokers
    async with producer.streaming(bytes_per_second) as writes:
        began = time.monotonic()
        await asyncio.sleep(pause_seconds)
        phases = [(began, time.monotonic(), {"event": "Before the restarts"})]
        for broker, signal in [*((node, SIGTERM) for node in nodes), (nodes[0], SIGKILL)]:
            began = time.monotonic()
            cells = await restart(brokers, producer, broker, signal)
            progress(str(cells))
            await restore_leaders(producer)
            phases.append((began, time.monotonic(), cells))
            await asyncio.sleep(pause_seconds)
    for began, ended, cells in phases:
        meanwhile = [write for write in writes if began <= write.due < ended]
        cells |= {name: number(latency_ms(meanwhile, percentile)) for name, percentile in PERCENTILES.items()}
    rows = [cells for _, _, cells in phases]
    return table([*rows[-1]], [[row.get(column, "–") for column in rows[-1]] for row in rows])


async def restart(brokers: Brokers, producer: Producer, broker: Broker, signal: Signals) -> dict[str, str]:
    assert broker.process
    cluster = brokers.cluster
    others = cluster.others(broker)
    producer.metadata_source = others[0]
    is_controller = await asyncio.to_thread(cluster.controller) == broker.node_id
    stored = await asyncio.to_thread(brokers.stored_bytes, producer.topic) / brokers.size
    others_before, signalled = read_mb(*others), time.monotonic()
    broker.signal(signal)
    status = await asyncio.to_thread(broker.process.wait, TIMEOUT_SECONDS)
    stopped = time.monotonic()
    # Otherwise the ISR from before the signal would pass for the broker's return.
    await every_partition(producer, "lose the replica", lambda state: broker.node_id not in state["isr"])

    def is_live() -> bool:
        assert broker.runs(), brokers.exits()
        return broker.node_id in cluster.live_brokers(broker)

    started = time.monotonic()
    broker.start()
    await asyncio.to_thread(wait_for, f"broker {broker.node_id} to be live", is_live, TIMEOUT_SECONDS)
    live, read_until_live = time.monotonic(), read_mb(broker)
    await every_partition(producer, "have a full ISR", lambda state: len(state["isr"]) == brokers.size)
    # A JVM exits with 128 plus the signal after a clean shutdown.
    is_unclean = signal == SIGTERM and status != (128 + SIGTERM if brokers.is_kafka else 0)
    return {
        "event": f"{signal.name} to broker {broker.node_id}" + (", the controller" if is_controller else ""),
        "stored, MB": number(stored / 1e6),
        "stop, s": bold(number(stopped - signalled) + (f", status {status}" if is_unclean else ""), is_unclean),
        "start, s": number(live - started),
        "in the ISR, s": number(time.monotonic() - started),
        "read at the start, MB": number(read_until_live),
        "read until in the ISR, MB": number(read_mb(broker)),
        "read by the others, MB": number(read_mb(*others) - others_before),
    }


async def restore_leaders(producer: Producer) -> None:
    """Elects all preferred leaders, so that each broker leads its share when it is stopped."""
    def elect() -> bool:
        with producer.metadata_source.connect(TIMEOUT_SECONDS) as connection:
            connection.call(wire.ELECT_LEADERS, 1, struct.pack(">bii", 0, -1, 1000 * TIMEOUT_SECONDS))
            states = wire.metadata(connection, [producer.topic])["topics"][producer.topic]
        return all(state["leader"] == state["replicas"][0] for state in states.values())

    await asyncio.to_thread(wait_for, "the preferred leaders", elect, TIMEOUT_SECONDS, POLL_SECONDS)


async def every_partition(producer: Producer, what: str, condition: Callable[[dict[str, Any]], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        await producer.refresh_metadata()
        if all(map(condition, producer.states.values())):
            return
        await asyncio.sleep(POLL_SECONDS)
    raise TimeoutError(f"timed out waiting for every partition to {what}")


def read_mb(*brokers: Broker) -> float:
    """What the processes have read, from the page cache too: `rchar`, the first field."""
    return sum(int(Path(f"/proc/{broker.pid}/io").read_text().split()[1]) for broker in brokers) / 1e6
