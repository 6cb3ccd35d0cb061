"""Between brokers, records have at least the protection of the inter-broker listener."""

import base64
import os
import ssl
import struct
import subprocess
from collections.abc import Callable
from contextlib import closing

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness import certificates, history, peers, secure, wire
from harness.commands import run_vltava
from harness.peers import Wiretap, message
from harness.processes import Broker, binary, free_ports, running, wait_for
from harness.secure import Access, SecureCluster
from harness.startup import command

MARK = b"card-4111-1111-1111"
PLAINTEXT = Access("PLAINTEXT", None)
SMALL = {"num_partitions": "2", "default_replication_factor": "2", "min_insync_replicas": "2",
         "transaction_state_log_num_partitions": "1"}
KEY_ONLY = "cannot authenticate brokers"
PLAIN_JAAS = "listener.name.client.plain.sasl.jaas.config"


def replicate(cluster: SecureCluster, **settings) -> None:
    """Commits a transaction to both brokers, each of which leads one partition."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "t", **history.EAGER,
                         **cluster.access("admin").librdkafka(), **settings})
    producer.init_transactions(90)
    producer.begin_transaction()
    for partition in range(2):
        producer.produce("payments", MARK, partition=partition)
    producer.commit_transaction(90)
    wait_for("the records on all brokers", lambda: all(has_records(broker) for broker in cluster.brokers), 60)


def has_records(broker: Broker) -> bool:
    return any(MARK in file.read_bytes() for file in broker.data.glob("payments-*/*.log"))


def use(node: Broker, identity: certificates.Identity) -> None:
    secure.key_store(node).write_bytes(identity.key_store().read_bytes())


def unchanged(node: Broker) -> None:
    pass


def without_client_certificates(node: Broker) -> None:
    node.settings["ssl.client.auth"] = "none"


def without_trust_store(node: Broker) -> None:
    without_client_certificates(node)
    node.settings = {name: value for name, value in node.settings.items() if "truststore" not in name}


def for_servers_only(node: Broker) -> None:
    if node.node_id == 2:
        use(node, certificates.shared().issue("server-only", usages="serverAuth"))


def for_another_host(node: Broker) -> None:
    """The tests' own connections ask for localhost, and brokers advertise 127.0.0.1."""
    use(node, certificates.shared().issue("only-by-name", hosts=["localhost"]))


def unlisted(node: Broker) -> None:
    node.settings |= {"vltava.node.principals": "", "super.users": "User:admin",
                      "authorizer.class.name": secure.AUTHORIZER}


def without_login(node: Broker) -> None:
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    node.settings[PLAIN_JAAS] = f'{module} required user_admin="{secure.password("admin")}";'


def own_plain_user(node: Broker) -> None:
    node.settings[PLAIN_JAAS] = secure.jaas("PLAIN", f"node-{node.node_id}", ("admin", "node-1", "node-2"))
    unlisted(node)


def unknown_scram_user(node: Broker) -> None:
    node.settings["sasl.mechanism.inter.broker.protocol"] = "SCRAM-SHA-256"
    login = secure.jaas("SCRAM-SHA-256", f"node-{node.node_id}")
    node.settings["listener.name.client.scram-sha-256.sasl.jaas.config"] = login


def own_scram_user(node: Broker) -> None:
    unknown_scram_user(node)
    users = (f"SCRAM-SHA-256=[name=node-{n},password={secure.password(f'node-{n}')}]" for n in (1, 2))
    node.settings["vltava.scram.initial.users"] = ",".join(users)


def with_tls_1_2(node: Broker) -> None:
    node.settings["ssl.enabled.protocols"] = "TLSv1.2"


@pytest.mark.long(except_ids=["certificates", "no-client-certificates", "plain"])
@pytest.mark.parametrize(("protocol", "node_protocol", "change", "is_key_only"), [
    pytest.param("SSL", "PLAINTEXT", unchanged, False, id="certificates"),
    pytest.param("SSL", "PLAINTEXT", without_client_certificates, False, id="no-client-certificates"),
    pytest.param("SSL", "PLAINTEXT", without_trust_store, False, id="no-trust-store"),
    pytest.param("SSL", "PLAINTEXT", for_servers_only, False, id="no-client-usage"),
    pytest.param("SSL", "PLAINTEXT", for_another_host, False, id="wrong-host-name"),
    pytest.param("SSL", "PLAINTEXT", unlisted, False, id="unlisted-principals"),
    pytest.param("SSL", "PLAINTEXT", with_tls_1_2, False, id="tls-1.2"),
    pytest.param("SSL", "SASL_PLAINTEXT", unchanged, False, id="controller-with-login"),
    pytest.param("SASL_SSL", "PLAINTEXT", unchanged, False, id="plain"),
    pytest.param("SASL_SSL", "PLAINTEXT", without_login, True, id="no-login"),
    pytest.param("SASL_SSL", "PLAINTEXT", without_trust_store, True, id="login-without-trust"),
    pytest.param("SASL_SSL", "PLAINTEXT", own_scram_user, False, id="own-scram-users"),
    pytest.param("SASL_SSL", "PLAINTEXT", unknown_scram_user, True, id="unknown-scram-users"),
    pytest.param("SASL_PLAINTEXT", "PLAINTEXT", own_plain_user, False, id="own-plain-users"),
    pytest.param("SASL_PLAINTEXT", "SSL", without_client_certificates, False, id="controller-with-tls"),
])
def test_records_leave_a_weaker_controller_listener(tmp_path, protocol, node_protocol,
                                                    change: Callable[[Broker], None], is_key_only):
    cluster = SecureCluster(tmp_path, 2, protocol, node_protocol, **SMALL)
    for node in cluster.nodes:
        change(node)
    with closing(Wiretap(cluster)) as wiretap, running(cluster):
        replicate(cluster, **({"ssl.endpoint.identification.algorithm": "none"} if change is for_another_host else {}))
        assert wiretap.count(MARK) == 0
        assert wiretap.streams
        for broker in cluster.brokers:
            assert (KEY_ONLY in broker.log_text()) == is_key_only
            assert "-secret" not in broker.log_text()
            if not node_protocol.startswith("SASL"):
                assert not peers.serves_records(broker, Access(node_protocol, None))


def admin_options(cluster: SecureCluster, tmp_path) -> tuple[str, ...]:
    file = cluster.access("admin").write(tmp_path / "admin.properties")
    return ("--bootstrap-server", cluster.bootstrap, "--command-config", str(file))


def test_a_broker_that_restarts_with_a_replaced_password_gets_records(tmp_path):
    jaas = "listener.name.client.scram-sha-256.sasl.jaas.config"
    login = secure.jaas("SCRAM-SHA-256", "node")
    cluster = SecureCluster(tmp_path, 3, "SASL_PLAINTEXT", "PLAINTEXT")
    for node in cluster.nodes:
        node.settings |= {"sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-256", jaas: login,
                          "vltava.scram.initial.users": f"SCRAM-SHA-256=[name=node,password={secure.password('node')}]"}
    with running(cluster):
        leader, follower, _ = cluster.brokers
        create_topic(cluster, [1, 2])
        producer = Producer({"bootstrap.servers": leader.address, **cluster.access("admin").librdkafka()})
        producer.produce("payments", b"first")
        assert producer.flush(60) == 0
        run_vltava("users", "set", "node", *admin_options(cluster, tmp_path), input="replaced")
        follower.stop()
        follower.settings[jaas] = login.replace(secure.password("node"), "replaced")
        follower.start()
        producer.produce("payments", MARK)
        assert producer.flush(60) == 0
        wait_for("the records", lambda: has_records(follower), 60)


def test_the_doctor_names_a_listener_that_cannot_authenticate_brokers(tmp_path):
    cluster = SecureCluster(tmp_path, 2, "SASL_SSL", "PLAINTEXT", **SMALL)
    for node in cluster.nodes:
        without_login(node)
    with running(cluster):
        options = admin_options(cluster, tmp_path)
        wait_for("the finding", lambda: "without the authentication of listener CLIENT: it has no JAAS entry"
                 in run_vltava("doctor", "--output", "json", *options, code=None).stdout, 120)


def test_a_controller_listener_that_protects_as_much_carries_the_records(tmp_path):
    cluster = SecureCluster(tmp_path, 2, "SASL_PLAINTEXT", **SMALL)
    with closing(Wiretap(cluster)) as wiretap, running(cluster):
        replicate(cluster)
        assert wiretap.count(MARK) >= 2


@pytest.mark.long
def test_an_address_that_only_clients_reach_does_not_stop_replication(tmp_path):
    """As with a container's published port. The listener OUTSIDE is the inter-broker listener."""
    cluster = SecureCluster(tmp_path, 2, "SSL", "PLAINTEXT", **SMALL, inter_broker_listener_name="OUTSIDE")
    ports = free_ports(4)
    for node in cluster.nodes:
        node.settings["listeners"] += f",OUTSIDE://127.0.0.1:{ports.pop()}"
        node.settings["advertised.listeners"] = f"CLIENT://{node.address},OUTSIDE://127.0.0.1:{ports.pop()}"
        node.settings["listener.security.protocol.map"] += ",OUTSIDE:SSL"
    with closing(Wiretap(cluster)) as wiretap, running(cluster):
        replicate(cluster)
        assert wiretap.count(b"RECORDS1") > 0
        assert wiretap.count(MARK) == 0


@pytest.mark.long
def test_a_broker_without_the_controller_role_replicates_with_the_others(tmp_path):
    cluster = SecureCluster(tmp_path, 2, "SSL", "PLAINTEXT", **SMALL)
    cluster.broker(2).settings |= {"process.roles": "broker", "listeners": f"CLIENT://{cluster.broker(2).address}"}
    with closing(Wiretap(cluster)) as wiretap, running(cluster):
        replicate(cluster)
        assert wiretap.count(MARK) == 0


@pytest.mark.long
def test_the_limits_of_clients_do_not_apply_to_replication(tmp_path):
    """Broker 1 admits no client, and would close one at once."""
    cluster = SecureCluster(tmp_path, 2, "SSL", "PLAINTEXT", **SMALL)
    leader, follower = cluster.brokers
    with running(cluster):
        create_topic(cluster, [1, 2])
        cluster.wait_in_sync("payments")
        leader.stop()
        leader.settings |= {"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "192.0.2.1:1",
                            "connections.max.idle.ms": "1"}
        follower.stop()
        leader.start()
        follower.start()
        wait_for("both replicas in sync",
                 lambda: len(cluster.topic_as_known_by(follower, "payments").get(0, {}).get("isr", [])) == 2, 60)
        with pytest.raises((OSError, wire.ConnectionClosed)), leader.connect() as connection:
            wire.api_versions(connection)


def create_topic(cluster: SecureCluster, replicas: list[int]) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.brokers[0].address, **cluster.access("admin").librdkafka()})
    admin.create_topics([NewTopic("payments", 1, replica_assignment=[replicas])])["payments"].result(60)


@pytest.mark.long(except_ids=["SSL"])
@pytest.mark.parametrize(("protocol", "reason"), [("SSL", "does not trust the broker's certificate"),
                                                  ("SASL_PLAINTEXT", "Invalid username or password")],
                         ids=["SSL", "SASL"])
def test_a_registered_broker_without_credentials_gets_no_records(tmp_path, nodes, protocol, reason):
    cluster = SecureCluster(tmp_path, 2, protocol, "PLAINTEXT", min_insync_replicas="1", replica_lag_time_max_ms="2000")
    leader, stranger = cluster.brokers
    use(stranger, certificates.Authority(tmp_path / "other").issue("stranger"))
    stranger.settings[PLAIN_JAAS] = secure.jaas("PLAIN", "stranger", ("stranger",))
    nodes += cluster.nodes
    for node in cluster.nodes:
        node.start()
    wait_for("both brokers", lambda: len(cluster.live_brokers(leader)) == 2, 60)
    create_topic(cluster, [1, 2])
    producer = Producer({"bootstrap.servers": leader.address, "acks": 1, **cluster.access("admin").librdkafka()})
    producer.produce("payments", MARK)
    assert producer.flush(60) == 0
    wait_for("the refusal", lambda: reason in stranger.log_text())
    assert "refused a connection of broker 2" in leader.log_text()
    assert not has_records(stranger)

    # As in a cluster whose upgrade is not finalized.
    login = ("--command-config", str(cluster.access("admin").write(tmp_path / "admin.properties")))
    command(leader, "features", "downgrade", "security.version=1", *login)
    wait_for("the records", lambda: has_records(stranger), 60)
    assert "broker 2 gets records only until security.version is 2" in leader.log_text()
    doctor = [binary(), "doctor", "--bootstrap-server", leader.address, *login, "--output", "json", "--timeout", "6"]
    wait_for("the doctor's finding", lambda: b"serves records to broker 2, which fails the authentication"
             in subprocess.run(doctor, capture_output=True, check=False, timeout=120).stdout, 120)
    refused = run_vltava("features", "upgrade", "--bootstrap-server", leader.address, *login, code=1).stderr
    assert "serves records to broker 2" in refused and "--allow-destructive" in refused
    command(leader, "features", "upgrade", "--allow-destructive", *login)


def test_no_listener_serves_records_to_an_anonymous_peer(tmp_path):
    with running(SecureCluster(tmp_path, 1, "SSL", "PLAINTEXT", ssl_client_auth="none")) as cluster:
        broker = cluster.brokers[0]
        refusal = peers.reply(broker, PLAINTEXT, "/vltava.replica.Replica/Follow")
        served = {path.split("/")[1] for path in peers.services() if peers.reply(broker, PLAINTEXT, path) != refusal}
        of_control_plane = {"vltava.clock.Clock", "vltava.controller.Controller", "vltava.features.Features",
                            "vltava.raft.Raft"}
        assert served == {"vltava.reports.Reports", *of_control_plane}
        with PLAINTEXT.open(secure.listener_port(broker, "CONTROLLER")) as registry:
            registry.socket.sendall(b"VLTAVA-K")
            with pytest.raises((ConnectionError, wire.ConnectionClosed)):
                wire.api_versions(registry)
        for first_bytes in (*peers.PLANES, b"VLTAVA-S", b"VLTAVA-K", b"RECORDS1"):
            assert peers.call(cluster.access(None).open(broker.port), first_bytes, peers.services()[0]) is None


@pytest.mark.parametrize("claims_brokers_key", [False, True], ids=["own-key", "brokers-key"])
def test_only_a_registered_key_opens_a_listener_without_a_login_for_brokers(tmp_path, claims_brokers_key):
    cluster = SecureCluster(tmp_path, 1, "SASL_PLAINTEXT", "PLAINTEXT")
    broker, key, signed = cluster.brokers[0], tmp_path / "key.pem", tmp_path / "signed"
    without_login(broker)
    certificates.openssl("genpkey", "-algorithm", "ed25519", "-out", key)
    public = certificates.openssl("pkey", "-in", key, "-pubout").replace("PUBLIC KEY", "CERTIFICATE")
    own_key = base64.urlsafe_b64encode(ssl.PEM_cert_to_DER_cert(public)[-32:]).rstrip(b"=")

    def read(connection: wire.Connection) -> bytes:
        return connection.read_exactly(struct.unpack(">cI", connection.read_exactly(5))[1])

    with running(cluster), PLAINTEXT.open(broker.port) as connection:
        stored = b"".join(file.read_bytes() for file in broker.data.glob("*metadata*/**/*") if file.is_file())
        brokers_key = stored.partition(b" key=")[2][:len(own_key)]
        nonce = os.urandom(32)
        connection.socket.sendall(b"RECORDS1" + message(b"T", nonce))
        signed.write_bytes(b"\0" + nonce + read(connection) + bytes(32) + brokers_key)
        read(connection)
        certificates.openssl("pkeyutl", "-sign", "-rawin", "-inkey", key, "-in", signed, "-out", tmp_path / "signature")
        hello = message(b"H", brokers_key if claims_brokers_key else own_key)
        connection.socket.sendall(hello + message(b"T", (tmp_path / "signature").read_bytes()))
        with pytest.raises((ConnectionError, wire.ConnectionClosed)):
            read(connection)
        if not claims_brokers_key:
            wait_for("the audit event", lambda: "no registered broker has the peer's key" in broker.log_text())
