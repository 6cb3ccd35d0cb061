"""The share of a broker's CPU time that goes to the accounting of clients and to events, from a profile.

    just bench accounting [--seconds 10]

A sample counts if any function on its stack belongs to either. Needs `perf`, and the permission to sample the kernel.
"""

import argparse
import re
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, Producer

from harness.processes import Broker
from harness.topics import create_topic

from . import acl_cost
from .rig.systems import PAGE_CACHE, running

ACCOUNTING = re.compile(r"vltava\w*::(\w+::)*(clients|events?)::")


def pipelined(api: str, broker: Broker, until: float) -> None:
    while time.monotonic() < until:
        acl_cost.measure(broker, api, 10_000)


def write_and_read(topics: list[str], broker: Broker, until: float) -> None:
    producer = Producer({"bootstrap.servers": broker.address, "enable.idempotence": True})
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": topics[0], "auto.offset.reset": "earliest"})
    consumer.subscribe(topics)
    value = bytes(1024)
    while time.monotonic() < until:
        if len(producer) < 20_000:
            for index in range(1000):
                producer.produce(topics[index % len(topics)], value, str(index))
        producer.poll(0)
        consumer.consume(10_000, 0.001)
    assert producer.flush(60) == 0
    consumer.close()


def profile(broker: Broker, load: Callable[[Broker, float], None], seconds: int, data: Path) -> list[str]:
    """The stack of each sample. It records all processes, so that the broker's new threads count too."""
    record = ["perf", "record", "--quiet", "--event=cpu-clock", "--freq=999", "--call-graph=dwarf,4096"]
    with subprocess.Popen([*record, f"--output={data}", "--all-cpus", "--", "sleep", str(seconds)]) as perf:
        load(broker, time.monotonic() + seconds)
    assert perf.returncode == 0
    script = ["perf", "script", f"--input={data}", f"--pid={broker.pid}", "--fields=ip,sym", "--no-inline"]
    return subprocess.run(script, capture_output=True, text=True, check=True).stdout.strip().split("\n\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=10, help="of each load")
    seconds = parser.parse_args().seconds
    many_topics = [f"small-{index}" for index in range(200)]
    loads = {
        "pipelined Produce requests of one record": partial(pipelined, "Produce"),
        "pipelined Fetch requests of one record": partial(pipelined, "Fetch"),
        "librdkafka, 1 KiB records, 100 partitions": partial(write_and_read, ["large"]),
        "librdkafka, 1 KiB records, 200 topics": partial(write_and_read, many_topics),
    }
    with running(PAGE_CACHE) as cluster:
        broker = cluster.broker(1)
        acl_cost.prepare(broker, 0)
        for topic in ("large", *many_topics):
            create_topic(cluster, topic, 100 if topic == "large" else 1)
        print("| load | samples | in the accounting |\n|---|--:|--:|")
        for name, load in loads.items():
            stacks = profile(broker, load, seconds, cluster.directory / "perf.data")
            share = sum(bool(ACCOUNTING.search(stack)) for stack in stacks) / len(stacks)
            print(f"| {name} | {len(stacks):,} | {share:.2%} |", flush=True)


if __name__ == "__main__":
    main()
