"""How long `vltava cluster --temporary` takes to serve a transaction and a group, and what it holds by then."""

import json
import re
import statistics
import subprocess
import time
from pathlib import Path

from confluent_kafka import Consumer, Producer

from harness.processes import binary

ROUNDS = 9
TIMEOUT = 30


def memory_bytes(pid: int) -> int:
    """The proportional set size of a process and its children, which counts their shared program once."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    texts = [Path(f"/proc/{it}/smaps_rollup").read_text() for it in [pid, *children]]
    return sum(int(re.findall(r"^Pss: +(\d+)", text, re.MULTILINE)[0]) for text in texts) * 1024


def measure() -> dict[str, float]:
    started = time.monotonic()
    command = [str(binary()), "cluster", "--temporary", "--control"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout
        cluster = json.loads(process.stdout.readline())
        figures = {"ready, s": time.monotonic() - started}
        servers = {"bootstrap.servers": cluster["bootstrap_servers"], "log_level": 0}
        producer = Producer(servers | {"transactional.id": "orders"})
        producer.list_topics("orders", TIMEOUT)
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
        producer.produce("orders", b"first")
        producer.commit_transaction(TIMEOUT)
        figures["transaction committed, s"] = time.monotonic() - started
        consumer = Consumer(servers | {"group.id": "readers", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        record = consumer.poll(TIMEOUT)
        assert record and record.value() == b"first"
        figures["first poll, s"] = time.monotonic() - started
        figures["memory, MB"] = memory_bytes(process.pid) / 1e6
        figures["disk, MB"] = sum(it.stat().st_blocks for it in Path(cluster["data_dir"]).rglob("*")) * 512 / 1e6
        consumer.close()
    return figures


def main() -> None:
    rounds = [measure() for _ in range(ROUNDS)]
    for name in rounds[0]:
        values = [figures[name] for figures in rounds]
        print(f"{name}: median {statistics.median(values):.2f}, from {min(values):.2f} to {max(values):.2f}")


if __name__ == "__main__":
    main()
