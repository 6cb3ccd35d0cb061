"""Whether the brokers' memory levels off while topics, groups, producers and connections come and go.

    just bench churn --minutes 60
    just bench churn --minutes 3 --heap-profiles DIRECTORY    # needs heaptrack

To find what grows, compare the profiles of a short and a long run with `heaptrack_print --print-leaks 1 --diff`.
"""

import argparse
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness.history import EAGER
from harness.processes import REPLICATED, Broker, Cluster, Home, running, wait_for
from harness.topics import deliver

#: A cycle takes about four seconds, most of it the first rebalance's delay.
WORKERS, CYCLE_SECONDS = 8, 4
PARTITIONS, RECORDS = 3, 30
SAMPLES = 12
HEAPTRACK = Path("/usr/lib/heaptrack")


def cycle(admin: AdminClient, bootstrap: str, worker: int, number: int) -> None:
    """The whole life of a topic and a group. Transactional ids are reused, because they last for seven days."""
    name, client = f"churn-{number}", {"bootstrap.servers": bootstrap, "log_level": 0, **EAGER}
    records = [{"partition": index % PARTITIONS, "value": bytes(1000)} for index in range(RECORDS)]
    admin.create_topics([NewTopic(name, PARTITIONS, 3)], operation_timeout=60)[name].result()
    deliver(Producer({**client, "enable.idempotence": True}), name, records)
    producer = Producer({**client, "transactional.id": f"churn-{worker}"})
    producer.init_transactions()
    producer.begin_transaction()
    deliver(producer, name, records)
    producer.commit_transaction()
    consumer = Consumer({**client, "group.id": name, "auto.offset.reset": "earliest",
                         "group.protocol": "consumer" if number % 2 else "classic"})
    consumer.subscribe([name])
    for _ in range(2 * RECORDS):
        wait_for("a record", lambda: (record := consumer.poll(1)) and not record.error(), 120, 0)
    consumer.close()
    admin.delete_consumer_groups([name])[name].result()
    admin.delete_topics([name], operation_timeout=60)[name].result()


@contextmanager
def heap_profile(broker: Broker, directory: Path) -> Iterator[None]:
    """The broker is killed at the end, so the profile's leaks are the allocations that it still held."""
    broker.directory.mkdir()
    os.mkfifo(pipe := broker.directory / "allocations")
    broker.home = Home(broker.home.host, ("env", f"LD_PRELOAD={HEAPTRACK}/libheaptrack_preload.so",
                                          f"DUMP_HEAPTRACK_OUTPUT={pipe}"))
    with subprocess.Popen(["sh", "-c", '"$0" < "$1" | gzip -1 > "$2"', HEAPTRACK / "libexec/heaptrack_interpret",
                           pipe, directory / f"broker-{broker.node_id}.gz"]):
        yield


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=60, choices=range(1, 601), metavar="1..600")
    parser.add_argument("--heap-profiles", type=Path, metavar="DIRECTORY", help="Gets one for each broker")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(TemporaryDirectory(prefix="vltava-churn-")))
        cluster = Cluster(directory, **REPLICATED)
        for broker in cluster.brokers if options.heap_profiles else []:
            options.heap_profiles.mkdir(exist_ok=True)
            stack.enter_context(heap_profile(broker, options.heap_profiles))
        stack.enter_context(running(cluster))
        admin, numbers = AdminClient({"bootstrap.servers": cluster.bootstrap}), itertools.count()
        started, cycles = time.monotonic(), 0

        def work(worker: int, until: float) -> int:
            count = 0
            while (began := time.monotonic()) < until:
                cycle(admin, cluster.bootstrap, worker, next(numbers))
                count += 1
                time.sleep(max(0, began + CYCLE_SECONDS - time.monotonic()))
            return count

        print("| minute | cycles | resident memory of each broker, MiB |\n|--:|--:|---|", flush=True)
        pool = stack.enter_context(ThreadPoolExecutor(WORKERS))
        for sample in range(1, SAMPLES + 1):
            minute = options.minutes * sample / SAMPLES
            cycles += sum(pool.map(work, range(WORKERS), [started + 60 * minute] * WORKERS))
            memory = ", ".join(f"{broker.resident_bytes() / 2**20:.1f}" for broker in cluster.brokers)
            print(f"| {minute:g} | {cycles} | {memory} |", flush=True)


if __name__ == "__main__":
    main()
