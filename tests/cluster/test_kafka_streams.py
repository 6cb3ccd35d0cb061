"""Kafka Streams with `exactly_once_v2` counts every record once while its instances and brokers are killed."""

import subprocess
from collections import defaultdict
from contextlib import ExitStack, closing
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from conftest import create_topic

from harness.history import EAGER
from harness.kafka import QUICK_START_JVM, java_command
from harness.processes import wait_for

PARTITIONS = 2
ACCOUNTS = 10


class Instance:
    """One process of RunningTotals.java."""

    def __init__(self, bootstrap, directory):
        directory.mkdir()
        self.log = directory / "streams.log"
        # RocksDB unpacks its library into the temporary directory, and a killed JVM leaves it there.
        self.command = java_command(str(Path(__file__).with_name("RunningTotals.java")), bootstrap, str(directory),
                                    jvm_options=[*QUICK_START_JVM, f"-Djava.io.tmpdir={directory}"])
        self.start()

    def start(self):
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def is_running(self):
        assert self.process.poll() is None, self.log.read_text()
        return self.log.read_text().endswith("RUNNING\n")


class Ledger:
    """Makes payments of distinct amounts, and checks that each committed total adds exactly one uncounted payment."""

    def __init__(self, bootstrap):
        common = {"bootstrap.servers": bootstrap, "log_level": 0, **EAGER}
        self.producer = Producer({**common, "enable.idempotence": True})
        self.consumer = Consumer({**common, "group.id": "auditor", "enable.auto.commit": False,
                                  "isolation.level": "read_committed"})
        self.consumer.assign([TopicPartition("totals", index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        self.payments = 0
        self.uncounted = set()
        self.totals = defaultdict(int)

    def pay(self):
        """One payment to each account through each partition."""
        for partition in range(PARTITIONS):
            for account in range(ACCOUNTS):
                self.payments += 1
                self.uncounted.add((account, self.payments))
                self.producer.produce("payments", f"{account}:{self.payments}", partition=partition)

    def has_counted(self, payments):
        """Reads new totals and tells whether they include the first so many payments."""
        for message in self.consumer.consume(10_000, 0.05):
            assert message.error() is None, message.error()
            account, total = int(message.key()), int(message.value())
            payment = account, total - self.totals[account]
            assert payment in self.uncounted, f"account {account} went from {self.totals[account]} to {total}"
            self.uncounted.remove(payment)
            self.totals[account] = total
        return all(amount > payments for _, amount in self.uncounted)

    def close(self):
        self.consumer.close()


def test_totals_are_exact_while_instances_coordinators_and_leaders_are_killed(make_cluster, tmp_path, report):
    # With one partition each, the leaders of the internal topics are the coordinators.
    cluster = make_cluster(transaction_state_log_num_partitions="1", offsets_topic_num_partitions="1")
    for topic in ("payments", "totals"):
        create_topic(cluster, topic, PARTITIONS)
    with closing(Ledger(cluster.bootstrap)) as ledger, ExitStack() as cleanup:
        instances = [Instance(cluster.bootstrap, tmp_path / name) for name in ("first", "second")]
        for instance in instances:
            cleanup.callback(instance.kill)

        def pay_until(what, condition):
            def step():
                ledger.pay()
                are_running = [instance.is_running() for instance in instances]
                return condition() and all(are_running)

            wait_for(what, step, timeout=180)

        def make_progress(when):
            target = ledger.payments + 100
            pay_until(f"new totals {when}", lambda: ledger.has_counted(target))

        make_progress("at the start")
        for topic, instance in [("__transaction_state", None), ("totals", instances[0]), ("__consumer_offsets", None),
                                ("payments", None), ("__transaction_state", instances[1])]:
            broker = cluster.leader(topic)
            broker.kill()
            if instance:
                instance.kill()
                instance.start()
            make_progress(f"without the leader of {topic}")
            broker.start()
            pay_until("the restarted broker", lambda broker=broker: broker.get("/readyz")[0] == 200)
            make_progress("after the restart")
        wait_for("the final totals", lambda: ledger.has_counted(ledger.payments), timeout=120)
        assert sum(ledger.totals.values()) == ledger.payments * (ledger.payments + 1) // 2
        report(f"{ledger.payments} payments counted exactly once")
