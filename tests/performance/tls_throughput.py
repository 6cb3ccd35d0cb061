"""Throughput of one broker with TLS, beside its plaintext and beside Apache Kafka's TLS.

    just bench tls [--megabytes 512] [--rounds 3] [--warm-up-rounds 3]

A round writes a new topic with librdkafka and reads it back; the median of the rounds after the warm-up counts. Both
brokers acknowledge from the page cache. The client shares the machine and encrypts too, so the table also gives the
broker's own processor time. Nothing here passes or fails.
"""

import argparse
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[attr-defined]

from harness.kafka import PRODUCTION_JVM, KafkaNode
from harness.processes import Broker, benchmark_settings, cpu_seconds, wait_for
from harness.secure import SecureCluster

PARTITIONS = 4
CIPHER_SUITE = "TLS_AES_128_GCM_SHA256"

#: Large, so that Python's cost for each record does not bound the result.
VALUE = os.urandom(32 * 1024)


class Result(NamedTuple):
    megabytes_per_second: float
    broker_seconds_per_gigabyte: float


def time_produce(broker: Broker, settings: dict[str, str], topic: str, count: int) -> Result:
    failures: list[object] = []
    producer = Producer({**settings, "acks": "all", "linger.ms": 5, "queue.buffering.max.kbytes": 32 * 1024,
                         "delivery.report.only.error": True, "on_delivery": lambda error, _: failures.append(error)})

    def send(count: int) -> None:
        while count > 0:
            try:
                producer.produce(topic, VALUE, partition=count % PARTITIONS)
                count -= 1
            except BufferError:
                producer.poll(0.002)
        assert producer.flush(120) == 0 and not failures, failures[:1]

    return timed(broker, send, count)


def time_consume(broker: Broker, settings: dict[str, str], topic: str, count: int) -> Result:
    consumer = Consumer({**settings, "group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 1,
                         "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])

    def receive(count: int) -> None:
        while count > 0:
            messages = consumer.consume(min(count, 64), 60)
            assert messages and not any(message.error() for message in messages)
            count -= len(messages)

    result = timed(broker, receive, count)
    consumer.close()
    return result


def timed(broker: Broker, transfer: Callable[[int], None], count: int) -> Result:
    """Measures `count` records. A few more go first, so that connecting is not measured."""
    transfer(PARTITIONS)
    began, used = time.monotonic(), cpu_seconds(broker.pid)
    transfer(count)
    seconds, used = time.monotonic() - began, cpu_seconds(broker.pid) - used
    return Result(count * len(VALUE) / 1e6 / seconds, used / (count * len(VALUE) / 1e9))


def measure(directory: Path, protocol: str, is_kafka: bool, options: argparse.Namespace) -> dict[str, Result]:
    cluster = SecureCluster(directory, 1, protocol, "PLAINTEXT", ssl_cipher_suites=CIPHER_SUITE,
                            vltava_durability="page-cache", log_segment_delete_delay_ms="0",
                            offsets_topic_replication_factor="1", offsets_topic_num_partitions="1",
                            **benchmark_settings(1))
    broker = KafkaNode(cluster.brokers[0], PRODUCTION_JVM) if is_kafka else cluster.brokers[0]
    access = cluster.access("alice")
    settings = {"bootstrap.servers": broker.address, **access.librdkafka()}
    count = options.megabytes * 1_000_000 // len(VALUE)
    results: dict[str, list[Result]] = {"produce": [], "consume": []}
    broker.start()
    try:
        wait_for("the broker", lambda: cluster.live_brokers(cluster.brokers[0]), 240, 0.5)
        admin = AdminClient({**settings, "log_level": 0})
        for index in range(options.warm_up_rounds + options.rounds):
            topic = f"round-{index}"
            admin.create_topics([NewTopic(topic, PARTITIONS, 1)])[topic].result(60)
            results["produce"].append(time_produce(broker, settings, topic, count))
            results["consume"].append(time_consume(broker, settings, topic, count))
            admin.delete_topics([topic])[topic].result(60)
    finally:
        broker.kill()
    return {name: Result(*map(statistics.median, zip(*rounds[options.warm_up_rounds:], strict=True)))
            for name, rounds in results.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=512, help="written and read in each round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--warm-up-rounds", type=int, default=3)
    options = parser.parse_args()
    systems = {"Vltava, plaintext": ("PLAINTEXT", False), "Vltava, TLS": ("SSL", False), "Kafka, TLS": ("SSL", True)}
    results = []
    print("| broker | produce, MB/s | consume, MB/s | produce, CPU s/GB | consume, CPU s/GB |\n|---|---|---|---|---|")
    for name, (protocol, is_kafka) in systems.items():
        with tempfile.TemporaryDirectory() as directory:
            results.append(measure(Path(directory), protocol, is_kafka, options))
        written, read = results[-1]["produce"], results[-1]["consume"]
        print(f"| {name} | {written[0]:.0f} | {read[0]:.0f} | {written[1]:.2f} | {read[1]:.2f} |", flush=True)
    for step in ("produce", "consume"):
        plaintext, tls, kafka = (result[step].megabytes_per_second for result in results)
        print(f"{step}: TLS is {tls / plaintext:.2f} x plaintext (goal 0.7)",
              f"and {tls / kafka:.2f} x Kafka's TLS (goal 2)")


if __name__ == "__main__":
    main()
