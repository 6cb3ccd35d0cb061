"""How closely a broker holds byte rate quotas against librdkafka clients that try to exceed them.

    just bench quotas

Rates are bytes of record values per second, measured after the initial burst is spent. The broker also counts the
protocol's overhead, which is about 1 % for these records.
"""

import argparse
import time
from collections.abc import Callable

from confluent_kafka import Consumer, Producer, TopicPartition

from harness import wire
from harness.quotas import set_quota

from .rig.systems import running

TOPIC = "load"
VALUE = b"x" * 1024
CLIENTS = 2
WARM_UP_SECONDS = 3


def steady_rate(step: Callable[[], int], seconds: float) -> float:
    """Calls `step`, which returns a number of bytes, and returns the bytes per second after the warm-up."""
    begin = time.monotonic() + WARM_UP_SECONDS
    total = 0
    while (now := time.monotonic()) < begin + seconds:
        count = step()
        total += count if now >= begin else 0
    return total / seconds


def produce_rate(bootstrap: str, seconds: float) -> float:
    settings = {"bootstrap.servers": bootstrap, "batch.size": 65_536, "queue.buffering.max.messages": 1000}
    producers = [Producer(settings) for _ in range(CLIENTS)]
    acknowledged: list[object] = []

    def on_delivery(error: object, message: object) -> None:
        assert error is None, error
        acknowledged.append(message)

    def step() -> int:
        acknowledged.clear()
        for producer in producers:
            for _ in range(900 - len(producer)):
                producer.produce(TOPIC, VALUE, on_delivery=on_delivery)
            producer.poll(0.005)
        return len(acknowledged) * len(VALUE)

    rate = steady_rate(step, seconds)
    for producer in producers:
        producer.flush(60)
    return rate


def consume_rate(bootstrap: str, seconds: float) -> float:
    settings = {"bootstrap.servers": bootstrap, "group.id": "load", "max.partition.fetch.bytes": 131_072}
    consumers = [Consumer(settings) for _ in range(CLIENTS)]
    for consumer in consumers:
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
    rate = steady_rate(lambda: sum(len(each.consume(1000, 0.005)) for each in consumers) * len(VALUE), seconds)
    for consumer in consumers:
        consumer.close()
    return rate


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=15, help="length of each measurement")
    parser.add_argument("--quota", type=int, default=2_000_000, help="bytes per second, shared by two clients")
    options = parser.parse_args()
    with running() as cluster:
        with cluster.brokers[0].connect() as connection:
            wire.metadata(connection, [TOPIC], create=True)
        for key, measure in [("producer_byte_rate", produce_rate), ("consumer_byte_rate", consume_rate)]:
            with cluster.brokers[0].connect() as connection:
                set_quota(connection, {"user": None}, key, options.quota)
            rate = measure(cluster.bootstrap, options.seconds)
            print(f"{key} {options.quota}: {rate:.0f} bytes/s, {rate / options.quota:.3f} of the quota", flush=True)


if __name__ == "__main__":
    main()
