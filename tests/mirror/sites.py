"""A cluster that can host the test company. Operators use its plain listener, and applications log in with SCRAM."""

import copy
import json
import re
import subprocess
import time
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition
from mirroring import TIMEOUT, consumer, run
from registries import HttpRegistry, TopicRegistry
from sources import jars

from harness.kafka import KafkaCluster
from harness.object_store import FileStore
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, binary, free_ports, wait_for
from harness.secure import AUTHORIZER, Access, password
from harness.takeover import successor

SETTINGS = {
    "authorizer.class.name": AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,APPS:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "listener.name.apps.scram-sha-256.sasl.jaas.config":
        "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "1",
    "log.cleaner.backoff.ms": "1000",
}
BACKUP = {
    "vltava.backup.enable": "true",
    "vltava.backup.users.enable": "true",
    "vltava.backup.interval.ms": "2000",
    "vltava.backup.max.pause.ms": "10000",
    "vltava.remote.storage.upload.interval.ms": "1000",
    "remote.log.manager.task.interval.ms": "500",
    "log.retention.check.interval.ms": "500",
    "log.initial.task.delay.ms": "0",
}


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    #: Identifies a record of the company, and whatever is derived from it. 0 for a record without that header.
    serial: int
    #: Where a dead letter's record is.
    source_offset: int | None
    source_topic_id: bytes | None


#: The committed records of each topic, by partition and offset.
Contents = dict[str, list[Record]]


def record_of(message: Any) -> Record:
    headers = dict(message.headers() or [])
    source = headers.get("__dlq.errors.offset")
    return Record(message.partition(), message.offset(), message.timestamp()[1], message.key(), message.value(),
                  int(headers.get("serial", 0)), None if source is None else int(source),
                  headers.get("__dlq.errors.vltava.topic.id"))


class Site:
    """One Vltava broker with a registry and a backup in `store`. Without a store, Kafka brokers of a release."""

    def __init__(self, directory: Path, store: FileStore | None, release: str = "4.4", brokers: int = 1) -> None:
        self.directory, self.store = directory, store
        self.is_kafka, self.is_lost = store is None, False
        self.address, self.registry_address = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.cluster: Cluster
        self.registry: HttpRegistry | TopicRegistry
        if store:
            store.directory.mkdir(exist_ok=True)
            self.cluster = Cluster(directory, 1, **SHORT_REBALANCE_DELAY)
            own = BACKUP | store.settings | {"vltava.schema.registry.listener": self.registry_address}
            self.registry = HttpRegistry(self.registry_address)
        else:
            self.cluster = KafkaCluster(directory, brokers, jars=jars(release), **SHORT_REBALANCE_DELAY)
            own = {"share.coordinator.state.topic.num.partitions": "1", "default.replication.factor": str(brokers)}
            self.registry = TopicRegistry(self.cluster)
        self.broker = self.cluster.brokers[0]
        addresses = [self.address, *(f"127.0.0.1:{port}" for port in free_ports(brokers - 1))]
        for broker, address in zip(self.cluster.brokers, addresses, strict=True):
            broker.settings |= SETTINGS | own
            broker.settings["listeners"] += f",APPS://{address}"

    def successor(self, store: FileStore) -> "Site":
        """Vltava on the directories of this Kafka."""
        site = copy.copy(self)
        store.directory.mkdir()
        site.store, site.is_kafka, site.is_lost = store, False, False
        site.cluster, site.registry = successor(self.cluster), HttpRegistry(self.registry_address)
        for broker in site.cluster.brokers:
            broker.settings |= BACKUP | store.settings
        site.broker = site.cluster.brokers[0]
        site.broker.settings["vltava.schema.registry.listener"] = self.registry_address
        return site

    def lose(self) -> None:
        self.is_lost = True
        self.cluster.destroy()

    def access(self, user: str) -> Access:
        return Access("SASL_PLAINTEXT", user, "SCRAM-SHA-256")

    def login(self, user: str) -> dict[str, Any]:
        """The settings of an application's librdkafka client."""
        return {"bootstrap.servers": self.address, "log_level": 0, **self.access(user).librdkafka()}

    def run(self, line: str) -> subprocess.CompletedProcess[str]:
        return run(self.cluster, line)

    def rows(self, line: str) -> list[dict[str, Any]]:
        return json.loads(self.run(line).stdout)

    def add_user(self, user: str) -> None:
        command = [str(binary()), "users", "set", user, "--mechanism", "SCRAM-SHA-256", "--timeout", "60"]
        subprocess.run([*command, "-b", self.cluster.bootstrap], input=password(user), text=True, check=True,
                       stdout=subprocess.DEVNULL)

    def consume(self, user: str, topic: str) -> str:
        """The records as JSON lines, decoded with the registry."""
        login = self.access(user).write(self.directory / f"{user}.properties")
        command = [str(binary()), "consume", topic, "-o", "json", "--timeout", "60", "--command-config", str(login)]
        command += ["-b", self.address, "--schema-registry", f"http://{self.registry_address}"]
        return subprocess.check_output(command, text=True, timeout=300)

    def read(self, topics: Iterable[str]) -> Contents:
        contents: Contents = {topic: [] for topic in topics}
        unread = {(topic, partition) for topic in contents for partition in self.cluster.topic(topic)}
        assert {topic for topic, _ in unread} == set(contents), "a topic is missing"
        with closing(consumer(self.cluster)) as client:
            client.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in unread])
            while unread:
                message: Any = client.poll(TIMEOUT)
                assert message is not None, f"cannot read {unread}"
                if error := message.error():
                    assert error.code() == KafkaError._PARTITION_EOF, error
                    unread.discard((message.topic(), message.partition()))
                else:
                    contents[message.topic()].append(record_of(message))
        return {topic: sorted(records) for topic, records in contents.items()}

    def cluster_id(self) -> str:
        (found,) = re.findall(r"cluster\.id=(\S+)", (self.broker.data / "meta.properties").read_text())
        return found

    def wait_backup_point(self) -> None:
        """Until a point has everything that happened before the call."""
        began = time.monotonic()

        def is_newer() -> bool:
            waited = time.monotonic() - began
            ages = re.findall(r"^vltava_backup_age_seconds\S* (\S+)$", self.broker.get("/metrics", 60)[1], re.MULTILINE)
            # The age may be rounded down.
            return bool(ages) and float(ages[0]) + 1 < waited

        wait_for("a backup point", is_newer, TIMEOUT, 0.3)
