"""A fixed rate on brokers that keep running."""

import asyncio
import time

from harness.processes import cpu_seconds

from ..rig import device
from ..rig.brokers import Brokers
from ..rig.markdown import bold, goal, number, table
from .producer import Producer, latency_ms

GOALS = ("✓ meets a goal and ✗ misses it: 98 % of the rate or more, a p99 under 50 ms, "
         "and under 1,500 writes a second.")


async def measure(brokers: Brokers, producer: Producer, bytes_per_second: float, seconds: float,
                  has_goals: bool) -> str:
    before, cpu_before, began = device.counters(brokers.log_dir), cpu_seconds(*brokers.pids), time.monotonic()
    async with producer.streaming(bytes_per_second) as writes:
        await asyncio.sleep(seconds)
    elapsed, cpu = time.monotonic() - began, cpu_seconds(*brokers.pids) - cpu_before
    per_broker = {name: (total - before[name]) / elapsed / brokers.size
                  for name, total in device.counters(brokers.log_dir).items()}
    carried, p99 = sum(write.size_bytes for write in writes) / elapsed, latency_ms(writes, 99)

    def judged(value: float, is_met: bool) -> str:
        return bold(number(value), not is_met) + goal(is_met) if has_goals else number(value)

    cells = {
        "carried, MB/s": judged(carried / 1e6, carried >= 0.98 * bytes_per_second),
        "p50, ms": number(latency_ms(writes, 50)),
        "p99, ms": judged(p99, p99 < 50),
        "device writes/s per broker": judged(per_broker["writes"], per_broker["writes"] < 1500),
        "bytes written per byte": number(per_broker["written_bytes"] / carried),
        "cores": number(cpu / elapsed),
        "memory, MB": number(brokers.resident_mb()),
    }
    return table([*cells], [[*cells.values()]]) + (f"\n\n{GOALS}" if has_goals else "")
