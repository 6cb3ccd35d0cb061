"""Rolls three brokers with TLS and a plain controller listener from 0.1.6 to a new binary, back and forward.

Under acks=all load, records must leave the controller listener when the last old broker has gone, without finalizing.
From `tests/`: python -m upgrade.weak_controller OLD_BINARY NEW_BINARY
"""

import argparse
import shutil
import tempfile
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness import peers, wire
from harness.history import RunningProducer, check, read_all
from harness.log_files import assert_replicas_identical
from harness.processes import REPLICATED, Broker, wait_for
from harness.secure import Access, SecureCluster, listener_port

from .rolling import PARTITIONS, TOPIC, using, wait_for_writes

PLAINTEXT = Access("PLAINTEXT", None)
PING, ACK = 6, 1


def hold_data_connection(broker: Broker) -> threading.Thread:
    """The thread keeps a connection to the controller listener's data plane alive, until the broker closes it."""
    connection = PLAINTEXT.open(listener_port(broker, "CONTROLLER"))
    connection.socket.sendall(peers.DATA_PLANE + peers.PREFACE + peers.frame(peers.SETTINGS, 0, 0, b""))

    def ping() -> None:
        with connection, suppress(OSError, wire.ConnectionClosed):
            while True:
                connection.socket.sendall(peers.frame(PING, 0, 0, bytes(8)))
                head = connection.read_exactly(9)
                payload = connection.read_exactly(int.from_bytes(head[:3], "big"))
                if head[3:5] == bytes([PING, 0]):
                    connection.socket.sendall(peers.frame(PING, ACK, 0, payload))
                time.sleep(0.1)

    thread = threading.Thread(target=ping, daemon=True)
    thread.start()
    return thread


def run(cluster: SecureCluster, wiretap: peers.Wiretap, old: Path) -> None:
    settings: dict[str, Any] = cluster.access("admin").librdkafka()
    with using(old):
        cluster.start()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **settings})
    for created in admin.create_topics([NewTopic(TOPIC, PARTITIONS), NewTopic("marks", 1)]).values():
        created.result(60)
    cluster.wait_in_sync(TOPIC, "marks")
    producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=200, **settings).start()
    marker = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", **settings})

    def leaks() -> bool:
        mark = f"mark-{time.monotonic_ns()}".encode()
        errors = []
        marker.produce("marks", mark, on_delivery=lambda error, _: errors.append(error))
        marker.flush(90)
        assert errors == [None], errors
        return wiretap.count(mark) > 0

    def roll(brokers: list[Broker]) -> None:
        for broker in brokers:
            broker.stop()
            cluster.start().wait_in_sync(TOPIC, "marks")
            wait_for_writes(producer)

    def assert_closed() -> None:
        wait_for("the old path to close",
                 lambda: not any(peers.serves_records(it, PLAINTEXT) for it in cluster.running()))
        assert not leaks()
        wait_for_writes(producer)

    assert leaks(), "the old binary already protects the records"
    first, second, last = cluster.brokers
    roll([first])
    held = hold_data_connection(first)
    roll([second])
    assert held.is_alive() and peers.serves_records(first, PLAINTEXT)
    roll([last])
    assert_closed()
    wait_for("the open connection to end", lambda: not held.is_alive())
    print("upgraded, and the old path has closed", flush=True)

    with using(old):
        roll(cluster.brokers)
    assert leaks()
    print("rolled back", flush=True)

    roll([first, second])
    last.kill()
    assert_closed()
    print("a dead old broker does not keep the old path open", flush=True)
    cluster.start().wait_in_sync(TOPIC, "marks")
    assert_closed()

    producer.stop()
    print(check(producer, read_all(cluster.bootstrap, TOPIC, PARTITIONS, **settings), []))
    cluster.stop()
    print(f"replicas identical over {assert_replicas_identical(cluster, TOPIC, PARTITIONS)} bytes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path)
    parser.add_argument("new", type=Path)
    parser.add_argument("--protocol", choices=["SSL", "SASL_SSL"], default="SSL")
    parser.add_argument("--client-auth", choices=["none", "required"], default="none")
    arguments = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="vltava-upgrade-"))
    print(f"data and logs are in {directory}, and are kept if the run fails", flush=True)
    cluster = SecureCluster(directory, 3, arguments.protocol, "PLAINTEXT", ssl_client_auth=arguments.client_auth,
                            **REPLICATED)
    try:
        with closing(peers.Wiretap(cluster)) as wiretap, using(arguments.new):
            run(cluster, wiretap, arguments.old)
    finally:
        cluster.destroy()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
