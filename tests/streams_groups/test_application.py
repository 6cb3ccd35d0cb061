"""Kafka Streams 4.4 with `group.protocol=streams`, a join, standbys and `exactly_once_v2`."""

import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Producer

from commands import create_topics, run_line
from harness.kafka import QUICK_START_JDK_TOOL, QUICK_START_JVM, class_path, java_command
from harness.processes import replicated_on, wait_for
from harness.running_totals import ACCOUNTS, PARTITIONS, Ledger

JVM = [*QUICK_START_JVM, "-Xms64M", "-Xmx256M", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
TIMEOUT_SECONDS = 240


class Application:
    def __init__(self, cluster, directory):
        self.cluster, self.directory, self.instances = cluster, directory, {}
        source = Path(__file__).with_name("JoinedTotals.java")
        javac = ["javac", *QUICK_START_JDK_TOOL, "-proc:none", "-cp", class_path()]
        subprocess.run([*javac, "-d", directory, source], check=True)
        create_topics(cluster, PARTITIONS, "payments", "accounts", "totals")
        run_line(cluster, "kafka-configs --alter --entity-type groups --entity-name totals "
                          "--add-config streams.num.standby.replicas=1,streams.session.timeout.ms=10000")
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "partitioner": "murmur2_random"})
        for account in range(ACCOUNTS):
            producer.produce("accounts", "open", str(account))
        assert producer.flush(60) == 0
        self.ledger = Ledger(cluster.bootstrap)

    def start(self, *names):
        for name in names:
            home = self.directory / name
            home.mkdir(exist_ok=True)
            # RocksDB unpacks its library into the temporary directory, and a killed JVM leaves it there.
            command = java_command("JoinedTotals", self.cluster.bootstrap, str(home), f"{name}:80",
                                   jvm_options=[*JVM, f"-Djava.io.tmpdir={home}"],
                                   jars=f"{self.directory}:{class_path()}")
            with (home / "hosts").open("wb") as hosts, (home / "log").open("ab") as log:
                self.instances[name] = subprocess.Popen(command, stdout=hosts, stderr=log)

    def kill(self, name):
        instance = self.instances.pop(name)
        instance.kill()
        instance.wait()

    def wait(self, what, condition, pays=True):
        """Payments continue meanwhile, and every new total is checked."""
        def step():
            for name, instance in self.instances.items():
                assert instance.poll() is None, (self.directory / name / "log").read_text()[-5000:]
            if pays:
                self.ledger.pay()
            self.ledger.has_counted(0)
            return condition()

        wait_for(what, step, TIMEOUT_SECONDS, interval=0.2)

    def wait_for_progress(self):
        payments = self.ledger.payments + 1
        self.wait("new totals", lambda: self.ledger.has_counted(payments))

    def wait_for_endpoints(self):
        """Until all instances agree that each partition is active on one of them and has a standby on another."""
        def agree():
            outputs = [(self.directory / name / "hosts").read_text() for name in self.instances]
            views = {(output.splitlines() or [""])[-1] for output in outputs}
            copies = [copy.split() for copy in min(views).split(",") if copy]
            return (len(views) == 1 and {host for _, _, host in copies} <= set(self.instances)
                    and [role for _, role, _ in copies] == ["active", "standby"] * PARTITIONS
                    and len({(store, host) for store, _, host in copies}) == 2 * PARTITIONS)

        self.wait("the endpoints", agree)

    def wait_for_exact_totals(self):
        self.wait("every payment", lambda: self.ledger.has_counted(self.ledger.payments), pays=False)
        assert sum(self.ledger.totals.values()) == self.ledger.payments * (self.ledger.payments + 1) // 2


@pytest.fixture
def make_application(make_cluster, tmp_path):
    made = []

    def make(brokers):
        made.append(Application(make_cluster(brokers, **replicated_on(brokers)), tmp_path))
        return made[-1]

    yield make
    for application in made:
        for name in list(application.instances):
            application.kill(name)
        application.ledger.close()


def test_two_instances_share_the_work_and_one_takes_over(make_application):
    application = make_application(1)
    application.start("a", "b")
    application.wait_for_endpoints()
    application.wait_for_progress()
    assert "streams" in run_line(application.cluster, "groups list")
    changelog = run_line(application.cluster, "kafka-topics --describe --topic totals-sums-changelog")
    assert "cleanup.policy=compact" in changelog
    leaving = application.instances.pop("a")
    leaving.terminate()
    leaving.wait(TIMEOUT_SECONDS)
    application.wait_for_progress()
    application.wait_for_exact_totals()


@pytest.mark.long
def test_totals_are_exact_while_instances_and_brokers_are_killed(make_application):
    application = make_application(3)
    cluster = application.cluster
    application.start("a", "b", "c")
    application.wait_for_endpoints()
    application.wait_for_progress()
    for name, topic in [("a", "__consumer_offsets"), ("b", "__transaction_state"), ("c", "totals-sums-changelog")]:
        application.ledger.pay()
        application.kill(name)
        cluster.leader(topic).kill()
        application.wait_for_progress()
        application.wait_for_endpoints()
        application.start(name)
        cluster.start()
        application.wait(f"{name} to return", lambda: run_line(
            cluster, "kafka-streams-groups --describe --state --group totals").split()[-2:] == ["Stable", "3"])
        application.wait_for_endpoints()
        cluster.wait_in_sync("payments", "totals", topic)
    application.wait_for_progress()
    application.wait_for_exact_totals()
    print(f"{application.ledger.payments} payments")
