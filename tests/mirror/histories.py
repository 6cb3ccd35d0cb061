"""Seeded histories that leave every kind of state in a cluster, and go on in the cluster that takes it over."""

import hashlib
import random
import threading
from collections.abc import Callable
from contextlib import closing
from typing import Any

from audit import LIVE, Client
from compare import errors
from confluent_kafka import ShareConsumer
from endpoint import BROKER, CLIENT_METRICS, GROUP, TOPIC
from mirroring import TIMEOUT, producer
from resources import Member, Producer, Topic
from share_group import ShareGroup
from shares import ACCEPT, REJECT, RELEASE, acquired
from stream_threads import StreamThread, internal, subtopology
from users import ALLOW, DENY, LITERAL, PREFIXED, acl

from harness import history, sasl, wire
from harness.processes import Cluster, wait_for
from harness.secure import AUTHORIZER
from harness.topics import consume, create_topic, deliver, produce

HOUR_MS = "3600000"
SETTINGS: dict[str, Any] = {
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "authorizer.class.name": AUTHORIZER,
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    "listener.name.users.scram-sha-256.sasl.jaas.config": f"{sasl.MODULES}.scram.ScramLoginModule required;",
    "listener.name.users.scram-sha-512.sasl.jaas.config": f"{sasl.MODULES}.scram.ScramLoginModule required;",
    "vltava.balancer.mode": "off",
    "log.cleaner.backoff.ms": "200",
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.share.delivery.count.limit": "10",
    # The members that the history drives send no heartbeats between its rounds.
    **{f"group.{kind}.session.timeout.ms": HOUR_MS for kind in ["consumer", "consumer.max", "streams", "streams.max"]},
}
#: By their numbers in the protocol.
SCRAM_DIGESTS = {1: "256", 2: "512"}


def prepare(cluster: Cluster) -> dict[int, int]:
    """Gives each broker two log directories and a SASL listener. Returns the listeners' ports."""
    for node in cluster.brokers:
        node.settings["log.dirs"] = f"{node.data},{node.data}2"
    return {node.node_id: sasl.add_listener(node, "USERS") for node in cluster.brokers}


class History:
    """Each round first checks that its clients can go on, and then changes every kind of state."""

    def __init__(self, cluster: Cluster, seed: int, login_ports: dict[int, int]) -> None:
        """`cluster` is new, and has `SETTINGS`."""
        self.random, self.login_ports = random.Random(seed), login_ports
        self.client: Any = Client(cluster)
        self.round = 0
        self.topics: list[str] = []
        self.passwords: dict[tuple[str, int], str] = {}
        self.producer_ids: set[int] = set()
        create_topic(cluster, "orders", 2, segment_ms="100", vltava_durability="page-cache")
        create_topic(cluster, "table", cleanup_policy="compact", segment_ms="1", min_cleanable_dirty_ratio="0.01")
        create_topic(cluster, "payments", 2)
        create_topic(cluster, "empty")
        self.ledger = Topic(self.client, "ledger").create()
        for key_type in [0, 1]:
            self.client.require("FindCoordinator", 1, Key="any", KeyType=key_type)
        self.idempotent = self.new_producer(None).written()
        #: Each has an open transaction. The second uses version 2 of the protocol (KIP-890).
        self.transactional = [self.new_producer(name).written(name == "v2") for name in ["v1", "v2"]]
        self.payer = producer(cluster, "payer")
        self.payer.begin_transaction()
        self.classic = Member(self.client, "classic", self.ledger).stable()
        self.consumer = Member(self.client, "consumer", self.ledger, "static").consuming()
        topology = [subtopology("0", "ledger", StateChangelogTopics=internal("streams-store-changelog"))]
        self.thread = StreamThread(self.client, "streams", self.ledger, topology).joined()
        wait_for("the tasks", lambda: self.thread.beat() and self.thread.tasks["ActiveTasks"], TIMEOUT, 0.2)
        self.pending_offset = self.commit_in_transaction()
        brokers = [it.node_id for it in cluster.brokers]
        self.queues = [Queue(cluster, name, self.random.sample(brokers, len(brokers))) for name in ["jobs", "mail"]]

    @property
    def cluster(self) -> Cluster:
        return self.client.cluster

    def go_on(self, cluster: Cluster) -> None:
        """One round. A broker may be down."""
        self.client.cluster = cluster
        self.round += 1
        steps: list[Callable[[], None]] = [
            self.write_and_trim, self.compact, self.replace_topics, self.retry_batch, self.end_transactions,
            self.commit_offsets, self.work_on_queues, self.change_configs, self.change_rights, self.change_users,
            self.change_leaders,
        ]
        self.random.shuffle(steps)
        for step in steps:
            step()

    def records(self, most: int, **fields: Any) -> list[dict[str, Any]]:
        return [
            {"key": b"%d" % self.random.randrange(8), "value": self.random.randbytes(self.random.randrange(300)),
             "headers": [("round", b"%d" % self.round)], **fields}
            for _ in range(self.random.randint(most // 2, most))
        ]

    def write_and_trim(self) -> None:
        for index in range(2):
            codec = self.random.choice(["none", "gzip", "snappy", "lz4", "zstd"])
            written = produce(self.cluster, "orders", self.records(100, partition=index), compression_type=codec,
                              batch_num_messages=7)
            end = (self.random.choice(written).offset() or 0) // 2
            self.trim(index, end)

    def trim(self, index: int, end: int) -> None:
        """Kafka sometimes lets the request time out although all replicas have deleted, so it is repeated."""
        request = {"Topics": Topic(self.client, "orders").partition(index, Offset=end), "TimeoutMs": 5000}

        def succeeds() -> bool:
            return not errors(self.client.ask(self.cluster.leader("orders", index), "DeleteRecords", **request))

        wait_for("the deletion", succeeds, TIMEOUT / 2)

    def compact(self) -> None:
        first, *_ = produce(self.cluster, "table", [{"key": b"again", "value": b"old"}, *self.records(20)])
        tombstone = {"key": b"%d" % self.random.randrange(8), "value": None}

        def is_compacted() -> bool:
            produce(self.cluster, "table", [{"key": b"again", "value": b"new"}, tombstone])
            return first.offset() not in [it.offset() for it in consume(self.cluster, "table")]

        wait_for("compaction", is_compacted, TIMEOUT, 0.3)

    def replace_topics(self) -> None:
        """Deletes two topics, and gives the name of one to a new topic."""
        for name in self.topics[-2:]:
            self.client.require("DeleteTopics", 5, TopicNames=[name])
        self.topics += [f"topic-{self.round}", "recreated"]
        for name in self.topics[-2:]:
            replicas = len(self.cluster.running())
            self.client.require("CreateTopics", **Topic(self.client, name).creation(ReplicationFactor=replicas))
            self.cluster.wait_in_sync(name)
            produce(self.cluster, name, self.records(10))

    def new_producer(self, name: str | None) -> Producer:
        created = Producer(self.client, name, self.ledger).initialized()
        assert created.id not in self.producer_ids, f"producer id {created.id} was issued twice"
        self.producer_ids.add(created.id)
        return created

    def retry_batch(self) -> None:
        """The leader recognizes the last batch of the previous round."""
        end = self.ledger.offset(-1)
        self.idempotent.sequence -= 2
        self.idempotent.written()
        assert self.ledger.offset(-1) == end
        self.idempotent.written()
        for _ in range(3):
            self.new_producer(None).written()

    def commit_in_transaction(self) -> int:
        offset, identity = self.random.randrange(1000), self.transactional[0].identity()
        self.client.require("AddOffsetsToTxn", 3, GroupId="pipeline", **identity)
        topics = self.ledger.partition(CommittedOffset=offset)
        self.client.require("TxnOffsetCommit", 3, GroupId="pipeline", Topics=topics, **identity)
        return offset

    def end_transactions(self) -> None:
        """Ends those of the previous round, and leaves new ones open."""
        first, second = self.transactional
        first.written().ended(True).written()
        wait_for("the transaction's offset",
                 lambda: self.cluster.committed("pipeline").get(("ledger", 0), [None])[0] == self.pending_offset)
        self.pending_offset = self.commit_in_transaction()
        second.written(True).ended(self.random.random() < 0.5, True).written(True)
        for is_committed in self.random.sample([True, False], 2):
            deliver(self.payer, "payments", self.records(10))
            (self.payer.commit_transaction if is_committed else self.payer.abort_transaction)(TIMEOUT)
            self.payer.begin_transaction()
        deliver(self.payer, "payments", self.records(10))

    def commit_offsets(self) -> None:
        """Each member still has its id and its epoch."""
        self.client.require("Heartbeat", **self.classic.heartbeat())
        self.consumer.on_heartbeat(self.client.require("ConsumerGroupHeartbeat", **self.consumer.heartbeat()))
        standalone = Member(self.client, f"standalone-{self.round}", Topic(self.client, "orders"))
        for member in [self.classic, self.consumer, standalone]:
            self.client.require("OffsetCommit", 9, **member.commit(self.random.randrange(100), self.round % 2))
        if self.client.supports("StreamsGroupHeartbeat"):
            self.client.require("OffsetCommit", 9, **self.thread.joined().commit(self.round % 2))
        if self.round % 2 == 0:
            self.client.require("DeleteGroups", GroupsNames=[f"standalone-{self.round - 1}"])

    def work_on_queues(self) -> None:
        for queue in self.queues:
            queue.work(self.client, self.random)

    def change_configs(self) -> None:
        resources = [
            (TOPIC, "orders", "retention.ms", 10**9), (TOPIC, "table", "delete.retention.ms", 10**9),
            (BROKER, "", "log.retention.ms", 10**9), (BROKER, "", "message.max.bytes", 10**6),
            (GROUP, "consumer", "consumer.heartbeat.interval.ms", 5000),
            (GROUP, "jobs", "share.record.lock.duration.ms", 50_000),
            (CLIENT_METRICS, f"metrics-{self.round}", "interval.ms", 60_000),
            *((BROKER, str(it.node_id), "max.connections", 10**6) for it in self.cluster.running()),
        ]
        for kind, name, config, least in resources:
            configs = [{"Name": config, "Value": str(least + self.random.randrange(1000))}]
            self.client.require("IncrementalAlterConfigs",
                                Resources=[{"ResourceType": kind, "ResourceName": name, "Configs": configs}])

    def change_rights(self) -> None:
        user, pick = f"user-{self.round}", self.random.choice
        permissions = ["Read.Topic", "Write.Topic", "Read.Group", "Describe.TransactionalId", "All.Topic"]
        acls = [acl(user, it, "orders", pick([LITERAL, PREFIXED]), pick([ALLOW, DENY])) for it in permissions]
        acls += [acl(user, "Alter.Cluster") | {"Host": "127.0.0.1"}]
        self.client.require("CreateAcls", Creations=acls)
        earlier = acl(f"user-{self.round - 1}", "Alter.Cluster") | {"HostFilter": None}
        self.client.require("DeleteAcls", Filters=[earlier])
        entities: list[dict[str, Any]] = [{"user": user}, {"user": None}, {"client-id": user}]
        entities += [{"user": user, "client-id": None}]
        quotas = [(it, pick(["producer_byte_rate", "consumer_byte_rate"])) for it in entities]
        quotas += [({"ip": f"192.0.2.{self.round}"}, "connection_creation_rate")]
        self.client.require("AlterClientQuotas", Entries=[
            {"Entity": [{"EntityType": kind, "EntityName": name} for kind, name in entity.items()],
             "Ops": [{"Key": key, "Value": 10**9 + self.random.randrange(1000)}]}
            for entity, key in quotas
        ])

    def change_users(self) -> None:
        """Every earlier password still works."""
        for (user, mechanism), password in self.passwords.items():
            port = self.login_ports[self.random.choice(self.cluster.running()).node_id]
            with wire.Connection(port, 60) as connection:
                assert sasl.log_in(connection, f"SCRAM-SHA-{SCRAM_DIGESTS[mechanism]}", user, password).error == 0
        for mechanism, digest in SCRAM_DIGESTS.items():
            user, password, salt = f"user-{self.round}", self.random.randbytes(8).hex(), self.random.randbytes(16)
            iterations = self.random.randint(4096, 5000)
            salted = hashlib.pbkdf2_hmac(f"sha{digest}", password.encode(), salt, iterations)
            self.client.require("AlterUserScramCredentials", Upsertions=[
                {"Name": user, "Mechanism": mechanism, "Iterations": iterations, "Salt": salt, "SaltedPassword": salted}
            ])
            self.passwords[user, mechanism] = password

    def change_leaders(self) -> None:
        internal_topics = ["__consumer_offsets", "__transaction_state"]
        for name in ["orders", "table", "ledger", "payments", "jobs", LIVE, *internal_topics]:
            partition = self.cluster.topic(name).get(0)
            if not partition or len(partition["isr"]) < max(2, len(partition["replicas"])):
                continue
            replicas = self.random.sample(partition["replicas"], len(partition["replicas"]))
            topic = Topic(self.client, name)
            self.client.require("AlterPartitionReassignments", 0, Topics=topic.partition(Replicas=replicas))

            def leads(name: str = name, replicas: list[int] = replicas) -> bool:
                self.cluster.ask(lambda connection: wire.elect_preferred(connection, name, 0))
                views = [self.cluster.topic_as_known_by(it, name)[0] for it in self.cluster.running()]
                return all(view["leader"] == replicas[0] for view in views)

            wait_for(f"the new leader of {name}", leads, TIMEOUT, 0.1)


class Queue:
    """A share group with a topic of its own, and a model of its unfinished records."""

    def __init__(self, cluster: Cluster, name: str, replicas: list[int]) -> None:
        self.group = ShareGroup(cluster, name, replicas)
        self.end_offset = 0
        #: The delivery counts with which each unfinished record may come next.
        self.unfinished: dict[int, set[int]] = {}

    def work(self, client: Client, choices: random.Random) -> None:
        """Exactly the unfinished records come again. Some stay unfinished, and the last ones are not fetched."""
        group = self.group
        group.cluster = client.cluster
        self.add(choices.randint(20, 40))
        # Kafka's coordinator starts a share partition again if it has no record of it.
        group.heartbeat()
        member = group.member()
        member.version = client.newest("ShareFetch")
        taken: dict[int, int] = {}

        def has_all() -> bool:
            taken.update(acquired(member.fetch(BatchSize=500, MaxBytes=1 << 20)))
            return taken.keys() >= self.unfinished.keys()

        try:
            wait_for(f"the records of {group.name}", has_all, TIMEOUT / 2)
        finally:
            assert taken.keys() == self.unfinished.keys(), (taken, self.unfinished)
        assert all(count in self.unfinished[offset] for offset, count in taken.items()), (taken, self.unfinished)
        for offset, count in sorted(taken.items()):
            # Kafka delivers records with high counts one at a time.
            outcome = choices.choice([ACCEPT, ACCEPT, REJECT, RELEASE, None]) if count < 4 else ACCEPT
            if outcome is not None:
                member.acknowledge(offset, outcome)
            # A delivery that is not acknowledged may not have been written.
            self.unfinished[offset] = {count + 1} if outcome == RELEASE else {count, count + 1}
            if outcome in (ACCEPT, REJECT):
                del self.unfinished[offset]
        member.close()
        group.heartbeat(-1)
        self.add(3)

    def add(self, count: int) -> None:
        self.group.produce(*[b"job"] * count)
        self.unfinished |= {offset: {1} for offset in range(self.end_offset, self.end_offset + count)}
        self.end_offset += count


class RunningClients:
    """A producer, and a member of a classic, a consumer and a share group, which are never restarted."""

    PARTITIONS = 3

    def __init__(self, cluster: Cluster, has_share_member: bool = True) -> None:
        create_topic(cluster, LIVE, self.PARTITIONS)
        config = {"Name": "share.auto.offset.reset", "Value": "earliest"}
        resource = {"ResourceType": GROUP, "ResourceName": f"{LIVE}-share", "Configs": [config]}
        Client(cluster).require("IncrementalAlterConfigs", Resources=[resource])
        bootstrap = cluster.bootstrap
        quiet: dict[str, Any] = {"log_level": 0, "reconnect.backoff.max.ms": 500}
        # On Kafka, a batch ahead of a retry makes librdkafka raise its epoch and write batches twice (ADR 12).
        patient: dict[str, Any] = {"delivery.timeout.ms": 1_800_000, "max.in.flight": 1}
        self.producer = history.RunningProducer(bootstrap, LIVE, per_second=50, **quiet, **patient).start()
        protocols: dict[str, dict[str, Any]] = {
            "classic": {"session.timeout.ms": 1_800_000, "max.poll.interval.ms": 1_800_000},
            "consumer": {"group.protocol": "consumer"},
        }
        self.consumers = [history.RunningConsumer(bootstrap, LIVE, f"{LIVE}-{name}", **quiet, **settings).start()
                          for name, settings in protocols.items()]
        self.shared: set[tuple[int | None, int | None]] = set()
        self.worker = threading.Thread(target=self.work, args=[{"bootstrap.servers": bootstrap, **quiet}], daemon=True)
        self.has_share_member = has_share_member
        if has_share_member:
            self.worker.start()

    def work(self, settings: dict[str, Any]) -> None:
        with closing(ShareConsumer(settings | {"group.id": f"{LIVE}-share"})) as worker:
            worker.subscribe([LIVE])
            while not self.consumers[0].stopping.is_set():
                self.shared.update((it.partition(), it.offset()) for it in worker.poll(0.2) if not it.error())

    def wait_for_progress(self) -> None:
        """Until each partition has a new record, and every group has seen all records up to it."""
        known = self.producer.known_offsets()
        wait_for("new records", lambda: len({it[0] for it in self.producer.known_offsets() - known}) == self.PARTITIONS,
                 TIMEOUT)
        self.wait_for_groups()

    def wait_for_groups(self) -> None:
        known = self.producer.known_offsets()
        wait_for("the consumers", lambda: all(known <= set(it.seen) for it in self.consumers), TIMEOUT, 0.2)
        if self.has_share_member:
            wait_for("the share consumer", lambda: known <= self.shared, TIMEOUT, 0.2)

    def check(self, cluster: Cluster) -> None:
        """No acknowledged record is lost, doubled or changed, and no member has lost its partitions."""
        self.producer.stop()
        self.wait_for_groups()
        log = history.read_all(cluster.bootstrap, LIVE, self.PARTITIONS)
        for consumer in self.consumers:
            wait_for("the last records", lambda: len(consumer.seen) >= len(log), TIMEOUT)  # noqa: B023
            history.check(self.producer, log, [consumer])
            assert len([it for it in consumer.assigned if it]) == 1, consumer.assigned

    def close(self) -> None:
        self.producer.stopping.set()
        for consumer in self.consumers:
            consumer.stopping.set()
