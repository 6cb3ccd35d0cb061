"""Only nodes reach the gRPC services, and secured nodes reach each other."""

import struct

import pytest
from confluent_kafka import Producer

from harness import history, sasl, secure, wire
from harness.peers import PLANES, PREFACE, call, message, services
from harness.processes import wait_for
from harness.secure import Access, SecureCluster


def introduce(access: Access, port: int, token: bytes | None = None) -> tuple[wire.Connection, str]:
    """Runs the handshake between nodes. Returns the connection and the refusal, which is empty for a node."""
    connection = access.open(port)
    hello = message(b"H", b"")
    if access.uses_sasl and access.user:
        hello = message(b"H", b"PLAIN") + message(b"T", token or access.plain_token())
    connection.socket.sendall(b"VLTAVA-S" + hello)
    while True:
        kind, length = struct.unpack(">cI", connection.read_exactly(5))
        payload = connection.read_exactly(length)
        if kind != b"T":
            assert (kind, bool(payload)) in ((b"A", False), (b"R", True))
            return connection, payload.decode()


def start(nodes, cluster: SecureCluster) -> SecureCluster:
    nodes += cluster.nodes
    return cluster.start()


@pytest.mark.long
@pytest.mark.parametrize("shared_port", [False, True], ids=["own-port", "shared-port"])
@pytest.mark.parametrize("protocol", ["SSL", "SASL_PLAINTEXT", "SASL_SSL"])
def test_each_service_refuses_a_client_that_is_no_node(tmp_path, nodes, protocol, shared_port):
    cluster = start(nodes, SecureCluster(tmp_path, 1, protocol, shared_port=shared_port, ssl_client_auth="requested",
                                         connection_failed_authentication_delay_ms="0"))
    broker = cluster.brokers[0]
    port = secure.listener_port(broker, "CLIENT" if shared_port else "CONTROLLER")
    node = cluster.access("node-1" if protocol == "SSL" else secure.NODE_USER)
    anonymous, alice, admin = map(cluster.access, (None, "alice", "admin"))

    def as_node(plane: bytes, path: str) -> bytes:
        connection, refusal = introduce(node, port)
        assert not refusal
        # The block ends with the date.
        return call(connection, plane, path)[:40]

    unknown = as_node(b"", "/no.Such/Service")
    for path in services():
        planes = [plane for plane in PLANES if as_node(plane, path) != unknown]
        assert len(planes) == 1, f"a node does not reach {path}"
        for access in (Access("PLAINTEXT", None), anonymous, alice):
            if access.uses_tls == node.uses_tls:
                assert call(access.open(port), planes[0], path) is None, f"{path} without a handshake as {access}"
            else:
                assert_no_http2_without_tls(port, planes[0])
        for access, reason in ((anonymous, ""), (alice, '"User:alice" is not a node'), (admin, "is not a node")):
            connection, refusal = introduce(access, port)
            assert refusal and reason in refusal
            assert call(connection, planes[0], path) is None, f"{path} as {access}"
        if shared_port:
            connection = alice.connect(port)
            assert wire.metadata(connection, [])["brokers"] == [1]
            assert call(connection, planes[0], path) is None, f"{path} after a client's login"
    if node.uses_sasl:
        assert "Invalid username or password" in introduce(node, port, b"\0node\0wrong-secret")[1]
    assert "-secret" not in broker.log_text()


def assert_no_http2_without_tls(port: int, plane: bytes) -> None:
    with wire.Connection(port, 30) as connection:
        connection.socket.sendall(plane + PREFACE)
        assert connection.socket.recv(1) in (b"", b"\x15"), "expected the end or a TLS alert"


def test_a_shared_port_without_client_certificates_admits_no_node(tmp_path, nodes):
    cluster = start(nodes, SecureCluster(tmp_path, 1, "SSL", shared_port=True, ssl_client_auth="none",
                                         vltava_node_principals="User:ANONYMOUS;User:node-1"))
    node, port = cluster.access("node-1"), cluster.brokers[0].port
    assert call(node.open(port), b"", services()[0]) is None
    assert "must present a client certificate" in introduce(node, port)[1]


def replicate(cluster: SecureCluster) -> None:
    """Commits a transaction to all brokers, which takes Raft, controller calls, replica streams and markers."""
    settings = cluster.access("admin").librdkafka()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "t", **history.EAGER, **settings})
    producer.init_transactions(90)
    # The second transaction begins only after the markers of the first are written.
    for _ in range(2):
        producer.begin_transaction()
        for partition in range(3):
            producer.produce("replicated", b"value", partition=partition)
        producer.commit_transaction(90)
    cluster.wait_in_sync("replicated")


SMALL = {"num_partitions": "3", "transaction_state_log_num_partitions": "1", "min_insync_replicas": "2"}


@pytest.mark.parametrize("options", [
    {"protocol": "SSL"},
    # No list of nodes and no stored user: the nodes recognize their own login.
    {"protocol": "SASL_SSL", "node_mechanism": "SCRAM-SHA-512", "shared_port": True, "vltava_node_principals": "",
     "super_users": ""},
    {"protocol": "SASL_PLAINTEXT", "node_protocol": "SSL", "separate_controller": True},
], ids=["certificates", "scram-on-a-shared-port", "separate-controller"])
def test_secured_nodes_form_a_cluster_and_replicate(tmp_path, nodes, options):
    replicate(start(nodes, SecureCluster(tmp_path, 2, **options, **SMALL, default_replication_factor="2")))


def test_nodes_with_their_own_scram_users_form_a_new_cluster(tmp_path, nodes):
    users = ",".join(f"SCRAM-SHA-256=[name=node-{n},password={secure.password(f'node-{n}')}]" for n in (1, 2))
    cluster = SecureCluster(tmp_path, 2, node_mechanism="SCRAM-SHA-256", vltava_scram_initial_users=users, **SMALL,
                            default_replication_factor="2")
    for node in cluster.nodes:
        login = secure.jaas("SCRAM-SHA-256", f"node-{node.node_id}")
        node.settings["listener.name.controller.scram-sha-256.sasl.jaas.config"] = login
    start(nodes, cluster).destroy()
    replicate(cluster.start())


def test_nodes_log_in_with_bearer_tokens(tmp_path, nodes):
    token = tmp_path / "token"
    token.write_text(sasl.unsigned_token(secure.NODE_USER))
    cluster = SecureCluster(tmp_path, 2, node_mechanism="OAUTHBEARER", sasl_enabled_mechanisms="PLAIN,OAUTHBEARER",
                            sasl_oauthbearer_token_endpoint_url=token.as_uri(),
                            vltava_sasl_oauthbearer_allow_unsigned_tokens="true", **SMALL,
                            default_replication_factor="2")
    module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"
    for node in cluster.nodes:
        for listener in ("client", "controller"):
            node.settings[f"listener.name.{listener}.oauthbearer.sasl.jaas.config"] = module
    replicate(start(nodes, cluster))


def test_a_controller_without_credentials_leads_secured_brokers(tmp_path, nodes):
    """As with Kafka, whose controllers never connect to brokers."""
    cluster = SecureCluster(tmp_path, 2, "SSL", "PLAINTEXT", separate_controller=True, **SMALL,
                            default_replication_factor="2")
    controller = cluster.controllers[0]
    controller.settings = {name: value for name, value in controller.settings.items() if "ssl." not in name}
    start(nodes, cluster)
    controller.kill()
    controller.start()
    replicate(cluster)


def test_both_sides_say_why_a_node_is_refused(tmp_path, nodes):
    cluster = SecureCluster(tmp_path, 2, "SSL", vltava_node_principals="", super_users="",
                            default_replication_factor="2")
    nodes += cluster.nodes
    for node in cluster.nodes:
        node.start()
    reason = '"User:node-2" is not a node; if it should be one, list it in vltava.node.principals'
    wait_for("the refusal in both logs", lambda: all(reason in node.log_text() for node in cluster.nodes))
