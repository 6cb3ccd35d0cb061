"""The test company's applications. A new feature joins with a subclass of `Application`, listed in `company.py`."""

import itertools
import json
import re
import struct
import time
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AdminClient
from mirroring import TIMEOUT, consumer, create
from registries import Version
from sites import Contents, Record, Site, record_of

from harness.connect import Worker
from harness.processes import wait_for

#: Yields after each piece of work: True if it has made progress.
Work = Generator[bool, None, None]

#: Consumers under load stay this far behind, so that every move finds work waiting.
BACKLOG = 6
SERIALS = itertools.count(1)
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1"}


def retry(site: Site, call: Callable[[float], Any]) -> Any:
    """Repeats a call that takes a timeout. Gives up soon after the loss of the cluster."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return call(5)
        except KafkaException as failed:
            is_transient = failed.args[0].retriable() or failed.args[0].name() == "_TIMED_OUT"
            if not (is_transient and not site.is_lost and time.monotonic() < deadline):
                raise


def send(site: Site, producer: Producer, topic: str, serial: int, **fields: Any) -> None:
    errors: list[object] = []
    producer.produce(topic, headers={"serial": b"%d" % serial}, on_delivery=lambda error, _: errors.append(error),
                     **fields)
    wait_for(f"a write to {topic}", lambda: not producer.flush(0.5) or site.is_lost, TIMEOUT)
    if not errors:
        # A successor on the same ports would get the record in the middle of an audit.
        producer.purge()
    assert errors == [None], f"{topic}: {errors}"


def serials(records: list[Record]) -> list[int]:
    return [record.serial for record in records]


class Ledger:
    """What was sent to one partition. The first `safe` records must survive the next move."""

    def __init__(self, topic: str, partition: int = 0) -> None:
        self.topic, self.partition = topic, partition
        self.sent: list[tuple[int, bytes | None, bytes | None]] = []
        self.acknowledged = self.safe = 0

    def write(self, site: Site, producer: Producer, serial: int, key: bytes | None, value: bytes | None,
              timestamp: int = 0) -> None:
        self.sent.append((serial, key, value))
        send(site, producer, self.topic, serial, key=key, value=value, partition=self.partition, timestamp=timestamp)
        self.acknowledged = len(self.sent)

    def audit(self, records: list[Record], is_compacted: bool = False) -> None:
        """The records are a prefix of what was sent, with all the safe ones. Forgets what a total loss has taken."""
        found = [(it.serial, it.key, it.value) for it in records if it.partition == self.partition]
        assert found, f"{self.topic} is empty"
        kept = [entry for entry in self.sent if entry[0] <= found[-1][0]]
        assert len(kept) >= self.safe > 0, f"{self.topic} has {len(kept)} of {self.safe} records"
        if is_compacted:
            assert found == [entry for entry in kept if entry in found], self.topic
            assert {key: value for _, key, value in found} == {key: value for _, key, value in kept}, self.topic
        else:
            assert found == kept, f"{self.topic} has {found} instead of {kept}"
        self.sent, self.acknowledged = kept, len(kept)


class Application:
    """Logs in as `user`. Its `ledgers` are its input, and it derives its other topics from them."""

    user: str
    topics: tuple[str, ...] = ()
    ledgers: tuple[Ledger, ...] = ()

    def install(self, site: Site) -> None:
        """Creates its topics and grants its rights, once in the company's life."""
        raise NotImplementedError

    def work(self, site: Site) -> Work:
        """The load. It runs on its own thread until it is closed or the cluster is lost."""
        raise NotImplementedError

    def attend(self, site: Site) -> None:
        """What an operator does for it under load."""

    def mark_input(self, site: Site) -> None:
        """Notes the input that must survive the next move, even the way back to Kafka."""
        for ledger in self.ledgers:
            ledger.safe = ledger.acknowledged

    def mark(self, site: Site) -> None:
        """Notes the other state outside its topics that must survive the next move."""

    def leave_kafka(self, site: Site) -> None:
        """Runs on Vltava right after the switch."""

    def return_to_kafka(self, site: Site) -> None:
        """Runs on Vltava right before the way back, which finds Kafka as it was at the switch."""

    def audit(self, site: Site, contents: Contents) -> None:
        """Checks the state that a move has left, before anything runs."""
        for ledger in self.ledgers:
            ledger.audit(contents[ledger.topic])

    def catch_up(self, site: Site) -> None:
        """Finishes the waiting work, and checks that none was skipped."""

    def producer(self, site: Site) -> Producer:
        return Producer(site.login(self.user) | {"enable.idempotence": True})

    def grant_topics(self, site: Site) -> None:
        site.run(f"acls allow {self.user} read write " + " ".join(f"--topic {topic}" for topic in self.topics))


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


class Typed(Application):
    """Registers a new schema for every fifth record. No record decodes to its value with another version."""

    schema_type: str

    def __init__(self) -> None:
        self.topics, self.ledgers = (self.user,), (Ledger(self.user),)
        self.values: dict[int, dict[str, object]] = {}
        self.safe_versions: dict[int, Version] = {}

    def schema(self, version: int) -> str:
        raise NotImplementedError

    def encode(self, version: int, serial: int) -> tuple[dict[str, object], bytes]:
        raise NotImplementedError

    def install(self, site: Site) -> None:
        create(site.cluster, self.user)
        self.grant_topics(site)

    def work(self, site: Site) -> Work:
        producer = self.producer(site)
        while True:
            version = next(SERIALS)
            prefix = struct.pack(">bi", 0, site.registry.register(self.user, self.schema_type, self.schema(version)))
            for serial in itertools.islice(SERIALS, 5):
                self.values[serial], encoded = self.encode(version, serial)
                self.ledgers[0].write(site, producer, serial, None, prefix + encoded)
                yield True

    def mark_input(self, site: Site) -> None:
        super().mark_input(site)
        self.safe_versions = site.registry.versions(self.user)

    def audit(self, site: Site, contents: Contents) -> None:
        super().audit(site, contents)
        versions = site.registry.versions(self.user)
        assert self.safe_versions
        for schema_id, version in self.safe_versions.items():
            assert versions.get(schema_id) == version, f"id {schema_id} has {versions.get(schema_id)}, not {version}"
        expected = [self.values[serial] for serial in serials(contents[self.user])]
        if site.is_kafka:
            # Kafka has no registry to decode with. A field's name identifies the schema.
            for record, value in zip(contents[self.user], expected, strict=True):
                version = versions[struct.unpack_from(">bi", record.value or b"")[1]]
                assert set(value) <= set(re.findall(r"\w+", version.schema)), f"{value} has {version}"
        else:
            decoded = [json.loads(line)["value"] for line in site.consume(self.user, self.user).splitlines()]
            assert decoded == expected, f"{decoded} instead of {expected}"


class Payments(Typed):
    user, schema_type = "payments", "AVRO"

    def schema(self, version: int) -> str:
        fields = [{"name": "cents", "type": "long"}, {"name": f"v{version}", "type": "long", "default": 0}]
        return json.dumps({"type": "record", "name": "Payment", "fields": fields})

    def encode(self, version: int, serial: int) -> tuple[dict[str, object], bytes]:
        return {"cents": serial, f"v{version}": 7}, varint(serial << 1) + varint(7 << 1)


class Shipments(Typed):
    user, schema_type = "shipments", "PROTOBUF"

    def schema(self, version: int) -> str:
        return f'syntax = "proto3"; message Shipment {{ int32 grams = 1; int32 v{version} = 2; }}'

    def encode(self, version: int, serial: int) -> tuple[dict[str, object], bytes]:
        # The first byte selects the schema's first message.
        return {"grams": serial, f"v{version}": 7}, b"\x00\x08" + varint(serial) + b"\x10\x07"


class Accounts(Application):
    """A compacted table with updates, deletions, and rows that are written only once."""

    user, topics = "accounts", ("accounts",)

    def __init__(self) -> None:
        self.ledgers = (Ledger("accounts"),)

    def install(self, site: Site) -> None:
        configs = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.0"}
        create(site.cluster, "accounts", configs=configs)
        self.grant_topics(site)

    def work(self, site: Site) -> Work:
        producer = self.producer(site)
        for count, serial in enumerate(SERIALS):
            key = b"once %d" % serial if count % 7 == 0 else b"%d" % (count % 3)
            self.ledgers[0].write(site, producer, serial, key, None if count % 5 == 4 else b"%d" % serial)
            yield True

    def attend(self, site: Site) -> None:
        def is_compacted() -> bool:
            return self.ledgers[0].acknowledged > len(site.read(self.topics)["accounts"])

        wait_for("compaction", is_compacted, TIMEOUT, 1)

    def audit(self, site: Site, contents: Contents) -> None:
        self.ledgers[0].audit(contents["accounts"], is_compacted=True)


class Clicks(Application):
    """A topic that is tiered on Vltava, where its records leave the disks at once."""

    user, topics = "clicks", ("clicks",)

    def __init__(self) -> None:
        self.ledgers = (Ledger("clicks"),)

    def install(self, site: Site) -> None:
        create(site.cluster, "clicks", configs={} if site.is_kafka else TIERED)
        self.grant_topics(site)

    def leave_kafka(self, site: Site) -> None:
        site.run("configs set topic clicks " + " ".join(map("=".join, TIERED.items())))

    def return_to_kafka(self, site: Site) -> None:
        self.wait_until_remote(site)

    def work(self, site: Site) -> Work:
        producer = self.producer(site)
        for serial in SERIALS:
            self.ledgers[0].write(site, producer, serial, None, b"click %d " % serial * 20)
            yield True

    def wait_until_remote(self, site: Site) -> None:
        wait_for("the clicks to leave the disks",
                 lambda: site.rows("topics describe clicks --sizes")[0]["local_bytes"] == 0, TIMEOUT, 0.5)

    def catch_up(self, site: Site) -> None:
        if not site.is_kafka:
            self.wait_until_remote(site)
        self.ledgers[0].safe = self.ledgers[0].acknowledged
        self.ledgers[0].audit(site.read(self.topics)["clicks"])


class Billing(Application):
    """An exactly-once pipeline from orders to invoices. Every third transaction aborts."""

    user, topics = "billing", ("orders", "invoices")

    def __init__(self) -> None:
        self.ledgers = (Ledger("orders", 0), Ledger("orders", 1))

    def install(self, site: Site) -> None:
        for topic in self.topics:
            create(site.cluster, topic, 2)
        self.grant_topics(site)
        site.run("acls allow billing read --group billing")
        site.run("acls allow billing write --transactional-id billing")

    def invoice(self, site: Site) -> Generator[int, None, None]:
        """Invoices one order in both partitions for each step, and yields its serial."""
        producer = Producer(site.login(self.user) | {"transactional.id": "billing"})
        retry(site, producer.init_transactions)
        settings = {"group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        with closing(Consumer(site.login(self.user) | settings)) as orders:
            partitions = [TopicPartition("orders", partition) for partition in range(2)]

            def has_coordinator() -> bool:
                """librdkafka does not repeat an assignment's request for offsets after NOT_COORDINATOR."""
                with suppress(KafkaException):
                    return bool(site.is_lost or orders.committed(partitions, 5))
                return False

            wait_for("the group's coordinator", has_coordinator, TIMEOUT)
            orders.assign(partitions)
            group = orders.consumer_group_metadata()

            def transact(order: Record, end: Callable[[float], None]) -> None:
                producer.begin_transaction()
                for partition in range(2):
                    send(site, producer, "invoices", order.serial, value=order.value, partition=partition)
                position = [TopicPartition("orders", order.partition, order.offset + 1)]
                retry(site, lambda timeout: producer.send_offsets_to_transaction(position, group, timeout))
                retry(site, end)

            for count in itertools.count():
                (message,) = wait_for("an order", lambda: orders.consume(1, 0.5) or site.is_lost, TIMEOUT)
                assert not message.error(), message.error()
                if count % 2 == 0:
                    transact(record_of(message), producer.abort_transaction)
                transact(record_of(message), producer.commit_transaction)
                yield record_of(message).serial

    def work(self, site: Site) -> Work:
        producer = self.producer(site)
        with closing(self.invoice(site)) as invoices:
            for count, serial in enumerate(SERIALS):
                self.ledgers[count % 2].write(site, producer, serial, None, b"order %d" % serial)
                yield count >= BACKLOG and bool(next(invoices))

    def waiting(self, site: Site, contents: Contents) -> list[Record]:
        """Checks that exactly the orders before the group's offsets have invoices, and returns the others."""
        with closing(consumer(site.cluster, "billing")) as client:
            positions = client.committed([TopicPartition("orders", partition) for partition in range(2)], TIMEOUT)
        passed = [order for order in contents["orders"] if order.offset < positions[order.partition].offset]
        found = sorted((it.serial, it.partition, it.value) for it in contents["invoices"])
        expected = sorted((order.serial, partition, order.value) for order in passed for partition in range(2))
        assert found and found == expected, f"invoices {found} instead of {expected}"
        return [order for order in contents["orders"] if order not in passed]

    def catch_up(self, site: Site) -> None:
        waiting = self.waiting(site, site.read(self.topics))
        assert waiting
        with closing(self.invoice(site)) as invoices:
            assert sorted(itertools.islice(invoices, len(waiting))) == sorted(serials(waiting))
        wait_for("the last commit", lambda: serials(site.read(["invoices"])["invoices"]).count(waiting[-1].serial) == 2,
                 TIMEOUT)
        assert not self.waiting(site, site.read(self.topics))


class Jobs(Application):
    """A queue whose workers write a result before they accept a job. Every third job fails until it is redriven,
    which gives it a timestamp other than the one in its value."""

    user, topics = "jobs", ("jobs", "results", "dlq.workers")

    def __init__(self) -> None:
        self.ledgers = (Ledger("jobs"),)
        self.rejected = self.safe_start = 0
        self.configs: dict[str, str] = {}
        #: The redrives that came back to Kafka as records of `jobs`. Kafka's own dead letters do not know of them.
        self.returned: Counter[int] = Counter()

    def install(self, site: Site) -> None:
        for topic in ["jobs", "results"]:
            create(site.cluster, topic)
        site.run("queues create workers --topic jobs --delivery-limit 9")
        self.grant_topics(site)
        site.run("acls allow jobs read --group workers")
        self.configs = self.describe(site)

    def describe(self, site: Site) -> dict[str, str]:
        return {row["config"]: row["value"] for row in site.rows("configs describe group workers")}

    def is_redriven(self, job: Record) -> bool:
        return job.value != b"%d" % job.timestamp

    def redriven(self, site: Site) -> Counter[int]:
        return Counter(job.serial for job in site.read(["jobs"])["jobs"] if self.is_redriven(job))

    def failures(self, contents: Contents) -> Counter[int]:
        """In how many clusters each job got a dead letter. Kafka's dead letters lack the headers of their records."""
        by_offset = {job.offset: job.serial for job in contents["jobs"]}
        letters = {(letter.serial or by_offset[letter.source_offset or 0], letter.source_topic_id)
                   for letter in contents["dlq.workers"]}
        return Counter(serial for serial, _ in letters)

    def dead(self, contents: Contents) -> set[int]:
        return set(self.failures(contents))

    def serve(self, site: Site) -> Generator[list[int], None, None]:
        """Polls once for each step, and yields the serials of the jobs that it got."""
        producer = self.producer(site)
        settings = {"group.id": "workers", "share.acknowledgement.mode": "explicit", "max.poll.records": 2,
                    "socket.timeout.ms": 20_000}
        with closing(ShareConsumer(site.login(self.user) | settings)) as worker:
            worker.subscribe(["jobs"])
            while True:
                taken = []
                for message in worker.poll(0.3):
                    assert not message.error(), message.error()
                    job = record_of(message)
                    fails = job.key == b"fails" and not self.is_redriven(job)
                    if not fails:
                        send(site, producer, "results", job.serial, value=job.value)
                    worker.acknowledge(message, AcknowledgeType.REJECT if fails else AcknowledgeType.ACCEPT)
                    self.rejected += fails
                    taken.append(job.serial)
                worker.commit_sync(10)
                yield taken

    def work(self, site: Site) -> Work:
        producer, waiting = self.producer(site), set()
        with closing(self.serve(site)) as worker:
            for count, serial in enumerate(SERIALS):
                now, key = int(time.time() * 1000), b"fails" if count % 3 == 0 else b"works"
                self.ledgers[0].write(site, producer, serial, key, b"%d" % now, now)
                waiting.add(serial)
                yield False
                while len(waiting) > BACKLOG:
                    taken = next(worker)
                    waiting -= set(taken)
                    yield bool(taken)

    def attend(self, site: Site) -> None:
        """Leaves both dead letters that were redriven and ones that were not."""
        wait_for("a dead letter", lambda: site.read(["dlq.workers"])["dlq.workers"], TIMEOUT, 0.5)
        site.run("queues redrive workers")
        before = self.rejected
        wait_for("more failures", lambda: self.rejected > before + 1, TIMEOUT)

    def start_offset(self, site: Site) -> int:
        return site.rows("queues describe workers")[0]["start_offset"]

    def mark(self, site: Site) -> None:
        self.safe_start = self.start_offset(site)

    def leave_kafka(self, site: Site) -> None:
        self.start_on_kafka, self.redriven_on_kafka = self.safe_start, self.redriven(site)
        assert self.redriven_on_kafka

    def return_to_kafka(self, site: Site) -> None:
        self.safe_start, self.returned = self.start_on_kafka, self.redriven(site) - self.redriven_on_kafka
        assert self.returned

    def audit(self, site: Site, contents: Contents) -> None:
        self.ledgers[0].audit([job for job in contents["jobs"] if not self.is_redriven(job)])
        assert self.configs and self.describe(site) == self.configs
        start = self.start_offset(site)
        assert start >= self.safe_start > 0, f"the queue is back at {start} from {self.safe_start}"
        passed = {job.serial for job in contents["jobs"] if job.offset < start}
        handled = set(serials(contents["results"])) | self.dead(contents)
        assert passed and passed <= handled, f"the queue is at {start}, and has skipped {passed - handled}"
        assert handled < set(serials(contents["jobs"])), "no job is waiting, or a result has no job"

    def catch_up(self, site: Site) -> None:
        jobs = {serial for serial, _, _ in self.ledgers[0].sent}
        failing = {serial for serial, key, _ in self.ledgers[0].sent if key == b"fails"}
        with closing(self.serve(site)) as worker:
            def drain() -> Contents:
                while next(worker):
                    pass
                return site.read(self.topics)

            wait_for("a dead letter for each failure", lambda: self.dead(drain()) == failing, TIMEOUT)
            site.run("queues redrive workers")
            wait_for("a result for each job", lambda: set(serials(drain()["results"])) == jobs, TIMEOUT)
        # A job that a move delivers again fails again, and the second dead letter may still be on its way.
        redriven = self.redriven(site)
        least, most = Counter(failing) + self.returned, self.failures(site.read(self.topics)) + self.returned
        assert least <= redriven <= most, f"redriven too often: {redriven - most}; too seldom: {least - redriven}"


class Importer(Application):
    """An exactly-once connector that reads a file. The file outlives every cluster, so no line may ever be lost."""

    user, topics = "importer", ("lines",)

    def __init__(self, directory: Path) -> None:
        self.directory, self.file = directory, directory / "import.log"
        self.file.touch()

    def install(self, site: Site) -> None:
        create(site.cluster, "lines")
        create(site.cluster, "connect-offsets", configs={"cleanup.policy": "compact"})
        site.run("acls allow importer all --topic lines --topic connect-offsets")
        site.run("acls allow importer all --prefix --group connect- --transactional-id connect-")

    def launch(self, site: Site) -> Worker:
        settings = {"exactly.once.source.support": "enabled", **site.access(self.user).java()}
        worker = Worker(self.directory / f"connect-{next(SERIALS)}", site.address, settings)
        worker.launch({"name": "import", "connector.class": "FileStreamSource", "file": self.file, "topic": "lines",
                       "value.converter": "StringConverter"})
        return worker

    def append(self) -> None:
        with self.file.open("a") as file:
            file.write(f"line {next(SERIALS)}\n")

    def work(self, site: Site) -> Work:
        # The worker ends with this thread.
        worker = self.launch(site)
        try:
            while True:
                self.append()
                yield True
        finally:
            if not site.is_lost:
                worker.stop()
            worker.kill()
            self.append()

    def imported(self, site: Site) -> list[bytes | None]:
        return [line.value for line in site.read(self.topics)["lines"]]

    def attend(self, site: Site) -> None:
        written = len(self.file.read_bytes().splitlines())
        wait_for("the connector", lambda: len(self.imported(site)) >= written, TIMEOUT, 0.5)

    def catch_up(self, site: Site) -> None:
        lines, before = self.file.read_bytes().splitlines(), self.imported(site)
        assert 0 < len(before) < len(lines) and before == lines[:len(before)]
        worker = self.launch(site)
        try:
            wait_for("the last line", lambda: lines[-1] in self.imported(site), TIMEOUT, 0.5)
            worker.stop()
        finally:
            worker.kill()
        assert self.imported(site) == lines


class Analyst(Application):
    """A user who may read the orders and nothing else. Audits everyone's ACLs and quotas."""

    user = "analyst"

    def __init__(self) -> None:
        self.rights: dict[str, list[str]] = {}

    def install(self, site: Site) -> None:
        site.run("acls allow analyst read --topic orders --topic invoices")
        site.run("acls deny analyst all --topic invoices")
        site.run("quotas set --user analyst consumer_byte_rate=1000000")

    def describe(self, site: Site) -> dict[str, list[str]]:
        return {kind: sorted(map(json.dumps, site.rows(f"{kind} list"))) for kind in ["acls", "quotas", "users"]}

    def work(self, site: Site) -> Work:
        admin = AdminClient(site.login(self.user))
        while True:
            assert set(admin.list_topics(timeout=15).topics) == {"orders"}
            yield True

    def attend(self, site: Site) -> None:
        """Each cluster adds a right, revokes the last one and changes a quota. The next one must do the same."""
        name, rate = f"report-{next(SERIALS)}", 1_000_000 + next(SERIALS)
        revoked = re.findall(r"report-\d+", str(self.describe(site)["acls"]))
        for old in revoked:
            site.run(f"acls delete --principal analyst --operation read --group {old}")
            site.run(f"quotas unset --client-id {old}")
        site.run(f"quotas set --user analyst consumer_byte_rate={rate}")
        site.run(f"acls allow analyst read --group {name}")
        site.run(f"quotas set --client-id {name} consumer_byte_rate=500000")

        def are_listed() -> bool:
            self.rights = self.describe(site)
            return all(name in str(self.rights[kind]) for kind in ["acls", "quotas"])

        wait_for("the new rights", are_listed, TIMEOUT)

    def leave_kafka(self, site: Site) -> None:
        self.rights_on_kafka = self.rights

    def return_to_kafka(self, site: Site) -> None:
        self.rights = self.rights_on_kafka

    def audit(self, site: Site, contents: Contents) -> None:
        found = self.describe(site)
        for kind, rows in self.rights.items():
            assert rows and found[kind] == rows, f"{kind} differ in {set(found[kind]) ^ set(rows)}"
        producer, errors = Producer(site.login(self.user)), []
        producer.produce("orders", b"forged", on_delivery=lambda error, _: errors.append(error and error.name()))
        producer.flush(TIMEOUT)
        assert errors == ["TOPIC_AUTHORIZATION_FAILED"]
        assert set(producer.list_topics(timeout=TIMEOUT).topics) == {"orders"}
