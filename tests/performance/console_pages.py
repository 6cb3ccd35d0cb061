"""How fast the console's pages load on a large cluster, and what an unused console costs.

    just bench console [--partitions 10000] [--groups 1000]

A page's time runs in Chromium from the click to the first frame that shows its data. Exits with 1 if a page's median
exceeds 300 ms or the unused console takes 5 MB.
"""

import argparse
import statistics
import struct
import sys
import time

from playwright.sync_api import sync_playwright

from console.pages import launch, request, visit
from harness import wire
from harness.processes import Broker, wait_for

from .many_partitions import create_topic
from .rig.systems import PAGE_CACHE, running

PAGE_LIMIT_MS = 300
UNUSED_LIMIT_MB = 5
PARTITIONS_PER_TOPIC = 10
OFFSET_COMMIT = 8
FIND_COORDINATOR = 10

#: The route, an element that appears with its data, and the request behind it.
PAGES = [
    ("", ".map .chip", "cluster"),
    ("topics", "tbody a", "topics"),
    ("topics?q=topic-1", "tbody a", "topics?q=topic-1"),
    ("topic?name=topic-0", "tr.record", None),
    ("topic?name=topic-0&tab=partitions", "tbody a", "topic?name=topic-0"),
    ("topic?name=topic-0&tab=consumers", "tbody a", "topics/lag?names=topic-0"),
    ("groups", "tbody a", "groups"),
    ("group?name=group-0", "tbody a", "group?name=group-0"),
]

NAVIGATE = """([route, selector]) => new Promise((resolve) => {
  const started = performance.now();
  const look = () =>
    document.querySelector(selector) ? resolve(performance.now() - started) : requestAnimationFrame(look);
  addEventListener("hashchange", () => requestAnimationFrame(look), { once: true });
  location.hash = `#/${route}`;
})"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--partitions", type=int, default=10_000)
    parser.add_argument("--groups", type=int, default=1_000)
    parser.add_argument("--repeats", type=int, default=7)
    arguments = parser.parse_args()
    off, on = (statistics.median(idle_megabytes(enable) for _ in range(3)) for enable in ("false", "auto"))
    print(f"idle broker: {off:.1f} MB without the console, {on:.1f} MB with it unused ({on - off:+.1f} MB)")
    with running(PAGE_CACHE) as cluster:
        broker = cluster.broker(1)
        fill(broker, max(2, arguments.partitions // PARTITIONS_PER_TOPIC), arguments.groups)
        print(f"one broker, {arguments.partitions} partitions, {arguments.groups} groups, all of them lagging")
        slowest = measure_pages(broker, arguments.repeats)
    return int(slowest > PAGE_LIMIT_MS or on - off >= UNUSED_LIMIT_MB)


def idle_megabytes(enable: str) -> float:
    with running(settings={"vltava.console.enable": enable}) as cluster:
        time.sleep(1)
        return cluster.brokers[0].resident_bytes() / 1e6


def fill(broker: Broker, topics: int, groups: int) -> None:
    """Every partition gets two records, and every group has read one of them in each partition of a topic."""
    batch = wire.record_batch([b'{"read":true}', b'{"read":false}'])
    with broker.connect(120) as connection:
        for index in range(topics):
            create_topic(connection, f"topic-{index}", PARTITIONS_PER_TOPIC)
        for index in range(topics):
            for partition in range(PARTITIONS_PER_TOPIC):
                write(connection, f"topic-{index}", partition, batch)
        for index in range(groups):
            commit(connection, f"group-{index}", f"topic-{index % topics}")


def write(connection: wire.Connection, topic: str, partition: int, batch: bytes) -> None:
    wait_for(f"{topic}-{partition}", lambda: wire.produce(connection, topic, partition, batch)[0] == "NONE", 120)


def commit(connection: wire.Connection, group: str, topic: str) -> None:
    offsets = b"".join(struct.pack(">iqh", partition, 1, -1) for partition in range(PARTITIONS_PER_TOPIC))
    body = (wire.string(group) + struct.pack(">i", -1) + wire.string("") + struct.pack(">qi", -1, 1)
            + wire.string(topic) + struct.pack(">i", PARTITIONS_PER_TOPIC) + offsets)

    def is_stored() -> bool:
        # The first lookup creates the offsets topic.
        connection.call(FIND_COORDINATOR, 0, wire.string(group))
        reader = connection.call(OFFSET_COMMIT, 2, body)
        reader.int32()
        reader.string()
        return not any(error for _, error in reader.array(lambda: (reader.int32(), reader.int16())))

    wait_for(f"the offsets of {group}", is_stored, 120)


def measure_pages(broker: Broker, repeats: int) -> float:
    """Prints the times, and returns the slowest page's median."""
    print(f"{'milliseconds, median (max)':<38} {'page':>12} {'request':>12}")
    medians = []
    with sync_playwright() as playwright:
        page = launch(playwright).new_page()
        visit(page, broker, "none")
        page.locator("a.health", has_not_text="Checking").wait_for(timeout=120_000)
        for route, selector, path in PAGES:
            loads = []
            for _ in range(repeats):
                time.sleep(0.3)
                loads.append(page.evaluate(NAVIGATE, [route, selector]))
                page.evaluate(NAVIGATE, ["none", "h1"])
            requests = [request_ms(broker, path) for _ in range(repeats)] if path else []
            print(f"{'#/' + route:<38} {summary(loads):>12} {summary(requests):>12}", flush=True)
            medians += [statistics.median(times) for times in (loads, requests) if times]
    return max(medians)


def request_ms(broker: Broker, path: str) -> float:
    started = time.monotonic()
    status, text = request(broker, f"/api/{path}")
    assert status == 200, text
    return (time.monotonic() - started) * 1000


def summary(times: list[float]) -> str:
    return f"{statistics.median(times):.0f} ({max(times):.0f})" if times else "-"


if __name__ == "__main__":
    sys.exit(main())
