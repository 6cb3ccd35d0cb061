"""A cluster under load loses nothing while it is secured, and while its leaders die and its certificates change."""

import os
import ssl
import threading
import time

import pytest
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient
from confluent_kafka.admin import ResourcePatternType as Pattern
from confluent_kafka.admin import ResourceType as Resource

from harness import certificates, history, secure, wire
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster, free_ports, wait_for
from harness.secure import Access, SecureBroker, SecureCluster
from harness.topics import create_topic

TOPIC, PARTITIONS = "orders", 3
TOPIC_AUTHORIZATION_FAILED = wire.ERRORS.get(29, "29")


def wait_for_writes(producer: history.RunningProducer) -> None:
    now = time.monotonic()
    wait_for("writes to every partition",
             lambda: all(producer.produced_after(now, partition) for partition in range(PARTITIONS)), 90)


def roll(cluster: Cluster, producer: history.RunningProducer, settings_of) -> None:
    """Restarts each broker with changed settings. Writes go on while it is down, so the other two have a quorum."""
    for broker in cluster.brokers:
        broker.stop()
        wait_for_writes(producer)
        broker.settings = {name: value for name, value in (broker.settings | settings_of(broker)).items() if value}
        cluster.start()
        cluster.wait_in_sync(TOPIC)


@pytest.mark.long
@pytest.mark.parametrize("old", ["CONTROLLER", "PLAINTEXT"], ids=["controller-listener", "shared-port"])
def test_a_plaintext_cluster_is_secured_by_rolling_restarts(tmp_path, nodes, authority, old):
    cluster = Cluster(tmp_path, 3, **REPLICATED)
    nodes += cluster.nodes
    if old == "PLAINTEXT":
        for broker in cluster.brokers:
            broker.settings["listeners"] = f"PLAINTEXT://{broker.address}"
            broker.settings["controller.quorum.voters"] = ",".join(f"{n.node_id}@{n.address}" for n in cluster.brokers)
            del broker.settings["controller.listener.names"]
    cluster.start()
    ports = free_ports(6)
    create_topic(cluster, TOPIC, PARTITIONS)
    producer = history.RunningProducer(cluster.bootstrap, TOPIC, per_second=200).start()

    def new_listeners(broker) -> str:
        return f"CLIENT://127.0.0.1:{ports[broker.node_id - 1]},NODES://127.0.0.1:{ports[broker.node_id + 2]}"

    order = "controller.listener.names" if old == "CONTROLLER" else "vltava.node.listener.names"
    roll(cluster, producer, lambda broker: {
        "listeners": f"{broker.settings['listeners']},{new_listeners(broker)}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_SSL,NODES:SASL_SSL",
        "controller.listener.names": "NODES",
        "sasl.enabled.mechanisms": "PLAIN",
        **secure.listener_jaas("client"), **secure.listener_jaas("nodes"),
        **authority.settings(), **authority.issue(f"node-{broker.node_id}").settings(),
    } | {order: f"{old},NODES"})
    roll(cluster, producer, lambda _: {
        order: f"NODES,{old}",
        "controller.quorum.voters": ",".join(f"{index + 1}@127.0.0.1:{ports[index + 3]}" for index in range(3)),
        "inter.broker.listener.name": "CLIENT",
    })

    # Clients move to the secured listener before the last round.
    producer.stop()
    alice = Access("SASL_SSL", "alice")
    for index, broker in enumerate(cluster.brokers):
        cluster.brokers[index] = nodes[index] = moved = SecureBroker(broker, alice)
        moved.process, moved.port = broker.process, ports[index]
    before, producer = producer, history.RunningProducer(cluster.bootstrap, TOPIC, per_second=200, **alice.librdkafka())
    producer.next_sequence, producer.acknowledged, producer.failures = (
        before.next_sequence, before.acknowledged, before.failures)
    roll(cluster, producer.start(), lambda broker: {
        "listeners": new_listeners(broker), "controller.listener.names": "NODES", "vltava.node.listener.names": "",
    })

    producer.stop()
    print(history.check(producer, history.read_all(cluster.bootstrap, TOPIC, PARTITIONS, **alice.librdkafka()), []))
    for broker in cluster.brokers:
        *earlier, last_run = broker.log_text().split("starts as node")
        assert "is not secured" in earlier[-1] and "is not secured" not in last_run


class DeniedWriter:
    """Writes as `bob` to one broker again and again, also while it restarts, and keeps the results."""

    def __init__(self, cluster: SecureCluster, port: int) -> None:
        self.results: list[str] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, args=(cluster.access("bob"), port), daemon=True)
        self.thread.start()

    def run(self, access: Access, port: int) -> None:
        batch = wire.record_batch([b"forbidden"])
        while not self.stopping.wait(0.005):
            try:
                with access.connect(port) as connection:
                    while not self.stopping.is_set():
                        for partition in range(PARTITIONS):
                            self.results.append(wire.produce(connection, TOPIC, partition, batch)[0])
                        time.sleep(0.02)
            except (OSError, wire.ConnectionClosed):
                continue

    def wait_for_answer(self) -> None:
        count = len(self.results)
        wait_for("an answer to the denied user", lambda: len(self.results) > count, 60)


def served_certificate(port: int) -> str:
    with Access("SASL_SSL", None).open(port) as connection:
        return ssl.DER_cert_to_PEM_cert(connection.socket.getpeercert(True))


def test_a_secured_cluster_survives_killed_leaders_and_new_certificates(tmp_path, nodes):
    # Everybody is allowed where no ACL matches, so a broker that served without its ACLs would let bob in.
    cluster = SecureCluster(tmp_path, 3, "SASL_SSL", "SSL", authorizer=True, allow_everyone_if_no_acl_found="true",
                            offsets_topic_num_partitions="1", **REPLICATED, **SHORT_REBALANCE_DELAY)
    nodes += cluster.nodes
    cluster.start()
    login = cluster.access("admin").librdkafka()
    create_topic(cluster, TOPIC, PARTITIONS, client=login)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **history.EAGER, **login})
    acl = AclBinding(Resource.TOPIC, TOPIC, Pattern.LITERAL, "User:alice", "*", AclOperation.ALL,
                     AclPermissionType.ALLOW)
    admin.create_acls([acl])[acl].result(60)

    def is_denied(broker) -> bool:
        with cluster.access("bob").connect(broker.port) as connection:
            return not wire.metadata(connection, [TOPIC])["topics"][TOPIC]

    wait_for("every broker to know the ACL", lambda: all(map(is_denied, cluster.brokers)))
    alice = cluster.access("alice").librdkafka()
    writers = {broker: DeniedWriter(cluster, broker.port) for broker in cluster.brokers}
    producer = history.RunningProducer(cluster.bootstrap, TOPIC, per_second=500, **alice).start()
    consumer = history.RunningConsumer(cluster.bootstrap, TOPIC, "readers", **alice).start()

    def kill_and_restart(victim, wipe: bool = False) -> None:
        wait_for_writes(producer)
        victim.kill()
        wait_for_writes(producer)
        if wipe:
            victim.wipe()
        cluster.start()
        writers[victim].wait_for_answer()
        cluster.wait_in_sync(TOPIC)

    kill_and_restart(cluster.leader(TOPIC))
    expected = {}
    for broker in cluster.brokers:
        renewed = certificates.shared().issue(f"renewed-{broker.node_id}", f"/CN=node-{broker.node_id}", days=20)
        staged = broker.directory / "staged.pem"
        staged.write_bytes(renewed.key_store().read_bytes())
        os.replace(staged, secure.key_store(broker))
        expected[broker.port] = renewed.certificate.read_text()
    wait_for("the new certificates", lambda: {port: served_certificate(port) for port in expected} == expected)
    # The connections to a restarted node are new, so they use the new certificates. This one has also lost its ACLs.
    kill_and_restart(cluster.broker(cluster.controller()), wipe=True)

    producer.stop()
    wait_for("the consumer to read everything", lambda: len(consumer.seen) >= len(producer.acknowledged), 90)
    consumer.stop()
    for writer in writers.values():
        assert writer.thread.is_alive()
        writer.stopping.set()
        writer.thread.join(60)
        assert set(writer.results) == {TOPIC_AUTHORIZATION_FAILED}
    print(history.check(producer, history.read_all(cluster.bootstrap, TOPIC, PARTITIONS, **alice), [consumer]),
          f"and {sum(len(writer.results) for writer in writers.values())} writes denied")
