"""A company that uses all features at once, and the moves that it must survive."""

import shutil
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from applications import Accounts, Analyst, Application, Billing, Clicks, Importer, Jobs, Payments, Shipments
from mirroring import PROMOTE, TIMEOUT
from registries import TOPIC as SCHEMAS_TOPIC
from runbook import Runbook
from sites import Contents, Site

from harness.object_store import FileStore
from harness.processes import wait_for
from harness.takeover import checksums, import_kafka

#: Seconds between two pieces of an application's work.
PAUSE = 0.2


class Company:
    """Runs on `site`. Each move begins under load, and ends with an audit."""

    def __init__(self, directory: Path, on_kafka: bool = False) -> None:
        self.directory, self.on_kafka = directory, on_kafka
        self.applications: list[Application] = [
            Accounts(), Billing(), Jobs(), Importer(directory), Analyst(), Payments(), Shipments(), Clicks(),
        ]
        self.topics = [topic for application in self.applications for topic in application.topics]
        self.sites: list[Site] = []
        #: The Vltava cluster that the last promotion left, with its old state.
        self.former: Site | None = None
        self.safe: Contents = {}
        self.configs: dict[str, dict[str, str]] = {}
        self.progress: Counter[str] = Counter()
        self.errors: list[Exception] = []

    def drop_queue(self) -> None:
        """Kafka 3.9 has no share groups, and an import does not carry their progress."""
        self.applications = [it for it in self.applications if not isinstance(it, Jobs)]
        self.topics = [topic for topic in self.topics if topic not in Jobs.topics]

    def open(self, release: str = "4.4", brokers: int = 1) -> None:
        self.site = self.start(None if self.on_kafka else self.new_store(), release, brokers)
        self.add_users(self.site)
        for application in self.applications:
            application.install(self.site)
        self.configs = self.topic_configs()

    def close(self) -> None:
        for site in self.sites:
            site.cluster.destroy()
        assert not [site.directory for site in self.sites if "panicked" in site.broker.log_text()]

    def new_store(self) -> FileStore:
        return FileStore(self.directory / f"bucket-{len(self.sites)}")

    def start(self, store: FileStore | None, release: str = "4.4", brokers: int = 1) -> Site:
        self.sites.append(Site(self.directory / f"site-{len(self.sites)}", store, release, brokers))
        self.sites[-1].cluster.start(240)
        return self.sites[-1]

    def add_users(self, site: Site) -> None:
        for application in self.applications:
            site.add_user(application.user)

    def standby(self) -> Site:
        """An empty cluster with the company's users, because no mirror can read passwords."""
        site = self.start(self.new_store())
        self.add_users(site)
        return site

    def topic_configs(self) -> dict[str, dict[str, str]]:
        return {topic: {row["config"]: row["value"] for row in self.site.rows(f"configs describe topic {topic}")}
                for topic in self.topics}

    @contextmanager
    def load(self) -> Iterator[None]:
        """All applications work before, during and at the end of the block. Only a lost cluster excuses an error."""
        site, stop = self.site, threading.Event()

        def work(application: Application) -> None:
            try:
                with closing(application.work(site)) as steps:
                    for has_advanced in steps:
                        self.progress[application.user] += has_advanced
                        if stop.wait(PAUSE):
                            return
            except Exception as error:
                if not site.is_lost:
                    self.errors.append(error)

        threads = [threading.Thread(target=work, args=[it], daemon=True) for it in self.applications]
        for thread in threads:
            thread.start()
        try:
            self.wait_progress()
            for application in self.applications:
                application.attend(site)
            yield
            if not site.is_lost:
                self.wait_progress()
        finally:
            stop.set()
            # Without a broker, librdkafka's `send_offsets_to_transaction` can ignore its timeout and never return.
            deadline = time.monotonic() + (10 if site.is_lost else TIMEOUT)
            for thread in threads:
                thread.join(deadline - time.monotonic())
            self.raise_error()
        assert site.is_lost or not any(thread.is_alive() for thread in threads), "an application does not stop"

    def raise_error(self) -> None:
        if self.errors:
            raise self.errors.pop(0)

    def wait_progress(self) -> None:
        before, deadline = self.progress.copy(), time.monotonic() + TIMEOUT
        while idle := [it.user for it in self.applications if self.progress[it.user] < before[it.user] + 3]:
            self.raise_error()
            assert time.monotonic() < deadline, f"{idle} make no progress"
            time.sleep(PAUSE)

    def mark(self) -> None:
        """All that is acknowledged now must survive the next move, at the same offsets unless it is compacted."""
        for application in self.applications:
            application.mark_input(self.site)
            application.mark(self.site)
        self.safe = self.site.read(topic for topic in self.topics if "cleanup.policy" not in self.configs[topic])

    def arrive(self, site: Site) -> None:
        """Audits the state on `site`, and lets the applications finish their waiting work there."""
        self.site = site
        contents = site.read(self.topics)
        for topic, records in self.safe.items():
            assert records and set(records) <= set(contents[topic]), f"{topic} lacks records of {records}"
        for topic, configs in self.topic_configs().items():
            assert self.configs[topic].items() <= configs.items(), f"{topic} has {configs}"
        for application in self.applications:
            application.audit(site, contents)
        for application in self.applications:
            application.catch_up(site)

    def switch(self, target: Site, is_forced: bool = False, is_failback: bool = False) -> None:
        source = self.site
        with self.load():
            target.run(f"mirror create m --source {source.cluster.bootstrap} --acls --quotas")
            wait_for("the first copy", lambda: all(map(target.cluster.topic, self.topics)), TIMEOUT, 0.5)
        self.mark()
        if is_failback:
            target.run("mirror replace-rights m")
        if is_forced:
            # A forced promotion promises only what has been copied.
            target.run("mirror status m --wait")
            target.run("mirror verify m")
            source.lose()
        target.run(f"{PROMOTE} --force" if is_forced else PROMOTE)
        target.run("mirror delete m")
        source.cluster.stop()
        self.former = source
        self.arrive(target)

    def promote(self) -> None:
        self.switch(self.standby())

    def fail_over(self) -> None:
        self.switch(self.standby(), is_forced=True)

    def fail_back(self) -> None:
        assert self.former
        self.former.cluster.start(240)
        self.former.is_lost = False
        topics = " ".join([*self.topics, "dlq.workers.redrive", "connect-offsets", SCHEMAS_TOPIC])
        self.former.run(f"topics delete {topics} --delete-schemas")
        self.switch(self.former, is_failback=True)

    def lose_and_restore(self) -> None:
        lost = self.site
        with self.load():
            self.mark()
            lost.wait_backup_point()
            self.wait_progress()
            lost.lose()
        cluster_id = lost.cluster_id()
        shutil.rmtree(lost.broker.data)
        site = self.start(lost.store)
        site.run(f"restore --from={cluster_id}")
        self.arrive(site)

    def migrate(self) -> None:
        target = self.standby()
        book = Runbook(self.directory, self.site.cluster, target.cluster)
        with self.load():
            for commands in [book.check, book.copy]:
                book.enter(commands.replace("mirror create old", "mirror create old --acls --quotas"))
        self.mark()
        book.enter(book.switch)
        self.left_on_kafka = self.site, self.safe, self.configs
        for application in self.applications:
            application.leave_kafka(target)
        self.arrive(target)
        self.configs = self.topic_configs()

    def return_to_kafka(self) -> None:
        """Only the input and its schemas return. Derived topics, positions and rights are those of the switch."""
        with self.load():
            pass
        kafka, self.safe, self.configs = self.left_on_kafka
        for application in self.applications:
            application.mark_input(self.site)
            application.return_to_kafka(self.site)
        topics = {ledger.topic for application in self.applications for ledger in application.ledgers}
        book = Runbook(self.directory, kafka.cluster, self.site.cluster)
        book.back_after = book.back_after.replace("orders refunds", " ".join([*sorted(topics), SCHEMAS_TOPIC]))
        try:
            book.worker.start()
            book.enter(book.back_after)
            wait_for("the records to return", lambda: not book.missing(), TIMEOUT, 1)
        finally:
            book.worker.kill()
        self.site.cluster.stop()
        self.arrive(kafka)

    def import_and_revert(self, is_killed: bool) -> None:
        kafka, ledgers = self.site, [ledger for application in self.applications for ledger in application.ledgers]
        with self.load():
            self.mark()
            if is_killed:
                kafka.lose()
        kafka.cluster.stop()
        acknowledged, originals = [ledger.acknowledged for ledger in ledgers], checksums(kafka.cluster)
        for ledger in ledgers:
            ledger.safe = ledger.acknowledged
        self.sites.append(site := kafka.successor(self.new_store()))
        site.cluster.start().wait_in_sync(*self.topics)
        for application in self.applications:
            application.leave_kafka(site)
        self.arrive(site)
        with self.load():
            pass
        for application in self.applications:
            application.return_to_kafka(site)
        site.cluster.stop()
        for node in site.cluster.nodes:
            import_kafka(node, "--revert")
        assert checksums(kafka.cluster) == originals
        for ledger, count in zip(ledgers, acknowledged, strict=True):
            ledger.safe = count
        kafka.is_lost = False
        kafka.cluster.start(240).wait_in_sync(*self.topics)
        self.arrive(kafka)
