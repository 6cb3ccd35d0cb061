"""Fifteen incidents with real clients, side by side in three clusters, and the complaint that each would cause.

`python -m harness.incidents MINUTES` stages them and prints only the complaints, for a reader who must find the causes.
"""

import contextlib
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from .commands import run_vltava
from .processes import REPLICATED, Cluster, free_ports, running, wait_for
from .secure import SecureCluster
from .topics import dotted

#: A consumer in a process of its own, which reports its first assignment. It ends with its standard input.
MEMBER = """
import select, sys
from confluent_kafka import Consumer
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "search", "client.id": "indexer-7",
                     "group.protocol": "consumer"})
consumer.subscribe(["products"], on_assign=lambda *_: print(flush=True))
while not select.select([sys.stdin], [], [], 0)[0]:
    consumer.poll(0.5)
"""


class Site:
    """A cluster, and the clients that run against it until `cleanup` ends."""

    def __init__(self, cluster: Cluster, cleanup: ExitStack) -> None:
        self.cluster = cluster
        self.cleanup = cleanup

    def options(self, user: str = "admin") -> list[str]:
        """The command line's options for this cluster."""
        options = ["--bootstrap-server", self.cluster.bootstrap]
        if isinstance(self.cluster, SecureCluster):
            options += ["--command-config", str(self.cluster.access(user).write(self.cluster.directory / user))]
        return options

    def run(self, command: str, user: str = "admin") -> None:
        run_vltava(*command.split(), *self.options(user))

    def settings(self, client_id: str, user: str = "admin", **settings: Any) -> dict[str, Any]:
        login = self.cluster.access(user).librdkafka() if isinstance(self.cluster, SecureCluster) else {}
        common = {"bootstrap.servers": self.cluster.bootstrap, "client.id": client_id, "log_level": 0}
        return {**common, **login, **dotted(settings)}

    def repeat(self, step: Callable[[], object], pause_seconds: float = 0.5) -> None:
        """Repeats `step` on a thread. Like most applications, it goes on after an error."""
        is_over = threading.Event()

        def loop() -> None:
            while not is_over.is_set():
                with contextlib.suppress(KafkaException):
                    step()
                is_over.wait(pause_seconds)

        thread = threading.Thread(target=loop)
        thread.start()
        self.cleanup.callback(thread.join)
        self.cleanup.callback(is_over.set)

    def write(self, topic: str, client_id: str, size: int = 100, **settings: Any) -> None:
        producer = Producer(self.settings(client_id, **settings))

        def step() -> None:
            producer.produce(topic, b"x" * size)
            producer.poll(0)

        self.repeat(step)

    def join(self, group: str, topic: str, client_id: str, **settings: Any) -> Consumer:
        consumer = Consumer(self.settings(client_id, group_id=group, **settings))
        self.cleanup.callback(consumer.close)
        consumer.subscribe([topic])
        return consumer

    def read(self, consumer: Consumer, pause_seconds: float = 0.5) -> None:
        self.repeat(lambda: consumer.consume(100, 0.5), pause_seconds)


def assigned(consumer: Consumer) -> Consumer:
    wait_for("an assignment", lambda: consumer.poll(0.1) is None and consumer.assignment(), 90)
    return consumer


def slow_processing(site: Site) -> None:
    site.run("topics create invoices --partitions 4")
    site.read(site.join("billing", "invoices", "billing-1"))
    site.read(site.join("billing", "invoices", "billing-2", session_timeout_ms=6000, max_poll_interval_ms=6000), 10)


def frozen_member(site: Site) -> None:
    site.run("topics create products --partitions 4")
    site.read(site.join("search", "products", "indexer-3", group_protocol="consumer"))
    command = [sys.executable, "-c", MEMBER, site.cluster.bootstrap]
    member = site.cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    site.cleanup.callback(member.kill)
    assert member.stdout and member.stdout.readline()
    member.send_signal(signal.SIGSTOP)


def stuck_member(site: Site) -> None:
    site.run("topics create parcels --partitions 4")
    assigned(site.join("shipping", "parcels", "shipper-a", max_poll_interval_ms=3_600_000))
    site.read(site.join("shipping", "parcels", "shipper-b"))


def different_assignors(site: Site) -> None:
    site.run("topics create mails --partitions 4")
    site.read(assigned(site.join("mailer", "mails", "mailer-old", partition_assignment_strategy="range")))
    site.read(site.join("mailer", "mails", "mailer-new", partition_assignment_strategy="cooperative-sticky"))


def shared_instance_id(site: Site) -> None:
    site.run("topics create stock --partitions 4")
    site.read(assigned(site.join("warehouse", "stock", "pod-a", group_instance_id="warehouse-0")))
    site.read(site.join("warehouse", "stock", "pod-b", group_instance_id="warehouse-0"))


def producer_per_record(site: Site) -> None:
    site.run("topics create clicks")
    site.write("clicks", "storefront")

    def step() -> None:
        producer = Producer(site.settings("webhook", enable_idempotence=True))
        producer.produce("clicks", b"x")
        producer.flush(10)

    site.repeat(step, 0.1)


def forgotten_quota(site: Site) -> None:
    site.run("topics create exports")
    site.run("quotas set --client-id exporter producer_byte_rate=2048")
    site.write("exports", "exporter", 2000)


def large_records(site: Site) -> None:
    site.run("topics create images")
    site.write("images", "uploader", 1_100_000, message_max_bytes=5_000_000)


def slow_transaction(site: Site) -> None:
    site.run("topics create ledger")
    producer = Producer(site.settings("accountant", transactional_id="ledger-tx", transaction_timeout_ms=10_000))
    site.cleanup.callback(producer.poll, 0)
    producer.init_transactions(90)
    producer.begin_transaction()
    producer.produce("ledger", b"x")
    producer.flush(90)


def killed_broker(site: Site) -> None:
    site.run("topics create payments --partitions 6")
    site.cluster.broker(2).kill()
    wait_for("the fencing", lambda: 2 not in site.cluster.live_brokers(site.cluster.broker(1)))
    site.cluster.start()
    site.cluster.wait_in_sync("payments")


def short_retention(site: Site) -> None:
    site.run("topics create orders")
    producer = Producer(site.settings("checkout"))
    for _ in range(1000):
        producer.produce("orders", b"x", timestamp=int(time.time() - 3600) * 1000)
    assert producer.flush(90) == 0
    consumer = Consumer(site.settings("reporter", group_id="reports"))
    consumer.commit(offsets=[TopicPartition("orders", 0, 100)], asynchronous=False)
    consumer.close()
    site.run("acls allow bob all --topic orders")
    site.run("configs set topic orders retention.ms=86400 --allow-destructive", "bob")


def deleted_topic(site: Site) -> None:
    site.run("topics create customers --partitions 3")
    site.run("acls allow alice all --topic customers")
    admin = AdminClient(site.settings("cleanup-job", "alice"))
    admin.delete_topics(["customers"])["customers"].result(90)


def wrong_password(site: Site) -> None:
    site.write("audit", "auditor", user="alice", sasl_password="an old one")


def missing_acl(site: Site) -> None:
    site.run("topics create prices")
    site.run("acls allow bob read --topic prices")
    site.write("prices", "pricing", user="bob")


def wrong_advertised_port(site: Site) -> None:
    site.write("greetings", "hello-world")


class Incident(NamedTuple):
    site: str
    stage: Callable[[Site], None]
    complaint: str


INCIDENTS = [
    Incident("shop", killed_broker, "Writes to the topic payments paused for a moment earlier. Why?"),
    Incident("shop", slow_processing, "The group billing stalls again and again."),
    Incident("shop", frozen_member, "Earlier, the group search did not read some partitions for almost a minute."),
    Incident("shop", stuck_member, "The group shipping reads nothing since we added an instance."),
    Incident("shop", different_assignors, "The new version of our service gets no records in the group mailer."),
    Incident("shop", shared_instance_id, "One of the two pods of the group warehouse has stopped reading."),
    Incident("shop", producer_per_record, "The topic clicks has few records, but its broker is busy with it."),
    Incident("shop", forgotten_quota, "Writing to the topic exports is very slow."),
    Incident("shop", large_records, "Nothing arrives in the topic images, although the application runs."),
    Incident("shop", slow_transaction, "A record that was sent to the topic ledger never reached its readers."),
    Incident("bank", short_retention, "The group reports lacks most of the records of the topic orders."),
    Incident("bank", deleted_topic, "The topic customers is gone."),
    Incident("bank", wrong_password, "The application auditor cannot write anything since its last deployment."),
    Incident("bank", missing_acl, "Nothing arrives in the topic prices."),
    Incident("laptop", wrong_advertised_port, "The port is open, but my first producer times out."),
]


@contextmanager
def staged(directory: Path) -> Iterator[dict[str, Site]]:
    """The sites by name, with all incidents under way."""
    laptop = Cluster(directory / "laptop", 1)
    laptop.broker(1).settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{free_ports(1)[0]}"
    bank = SecureCluster(directory / "bank", 1, "SASL_PLAINTEXT", authorizer=True,
                         log_retention_check_interval_ms="2000")
    clusters = {"shop": Cluster(directory / "shop", **REPLICATED), "bank": bank, "laptop": laptop}
    with ExitStack() as cleanup:
        sites = {name: Site(cleanup.enter_context(running(cluster)), cleanup) for name, cluster in clusters.items()}
        for incident in INCIDENTS:
            incident.stage(sites[incident.site])
        yield sites


def main(minutes: float) -> None:
    with tempfile.TemporaryDirectory() as directory, staged(Path(directory)) as sites:
        for number, incident in enumerate(INCIDENTS, 1):
            print(f"{number}. {incident.complaint}\n   {' '.join(sites[incident.site].options())}", flush=True)
        time.sleep(minutes * 60)


if __name__ == "__main__":
    main(float(sys.argv[1]))
