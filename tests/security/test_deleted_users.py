"""Deleting a SCRAM credential closes the connections that logged in with it. Replacing its password does not."""

import struct

import pytest

from harness import sasl, wire
from harness.commands import run_vltava
from harness.processes import wait_for
from harness.secure import Access, SecureCluster, listener_port, password

SHA_256, SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"
FETCH = 1
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """The nodes log in to each other by SCRAM."""
    cluster = SecureCluster(tmp_path_factory.mktemp("deleted"), 2, "SASL_PLAINTEXT", node_mechanism=SHA_512,
                            broker_session_timeout_ms="20000")
    try:
        yield cluster.start()
    finally:
        cluster.destroy()


def run(cluster, line, access=None, **options):
    settings = (access or cluster.access("admin")).write(cluster.brokers[0].directory / "client.properties")
    return run_vltava(*line.split(), "-b", cluster.bootstrap, "--command-config", settings, "--timeout=60", **options)


def log_in(port, user, mechanism=SHA_256, secret=None):
    """Waits until the node knows the password."""
    def attempt():
        connection = wire.Connection(port, 60)
        if sasl.log_in(connection, mechanism, user, secret or password(user)).error == 0:
            return connection
        connection.socket.close()
        return None

    return wait_for("the login", attempt, 60)


def test_a_deletion_closes_idle_and_waiting_connections_on_every_listener(secured):
    run(secured, "topics create quiet --partitions 1 --replication-factor 1")
    for user in ("leaver", "stayer"):
        run(secured, f"users create {user}", input=password(user))
    run(secured, "produce quiet first")
    ports = [broker.port for broker in secured.brokers]
    waiting = [log_in(port, "leaver") for port in ports]
    idle = [log_in(port, "leaver", SHA_512) for port in [*ports, listener_port(secured.brokers[0], "CONTROLLER")]]
    stayer = log_in(ports[0], "stayer")
    leader = secured.topic("quiet")[0]["leader"]
    topics = struct.pack(">i", 1) + wire.string("quiet") + struct.pack(">iiqi", 1, 0, 1, 1000)
    waiting[leader - 1].send(FETCH, 4, struct.pack(">iiiib", -1, HOUR_MS, 1, 1000, 0) + topics)

    run(secured, f"users delete leaver --mechanism {SHA_256}")
    assert all(sasl.is_closed(connection) for connection in waiting)
    assert all(sasl.is_served(connection) for connection in idle[:2])
    run(secured, "users delete leaver")
    assert all(sasl.is_closed(connection) for connection in idle)
    assert sasl.is_served(stayer)
    wait_for("the audit event", lambda: "session revoked" in secured.brokers[1].log_text())


def test_a_connection_outlasts_its_password_but_not_its_user(secured):
    run(secured, "users create rotated", input=password("rotated"))
    connections = [log_in(broker.port, "rotated") for broker in secured.brokers]
    run(secured, "users set rotated", input="fresh")
    for broker, connection in zip(secured.brokers, connections, strict=True):
        with log_in(broker.port, "rotated", secret="fresh"):
            assert sasl.is_served(connection)
    run(secured, "users delete rotated")
    run(secured, "users create rotated", input=password("rotated"))
    assert all(sasl.is_closed(connection) for connection in connections)


def test_a_login_in_progress_does_not_outlast_its_user(secured):
    run(secured, "users create slow", input=password("slow"))
    log_in(secured.brokers[0].port, "slow").socket.close()

    def send(token):
        if token.startswith(b"c="):
            run(secured, "users delete slow")
            run(secured, "users create slow", input="another")
        return sasl.authenticate(connection, token)

    with wire.Connection(secured.brokers[0].port, 60) as connection:
        sasl.handshake(connection, SHA_256)
        sasl.scram(send, SHA_256, "slow", password("slow"))
        assert sasl.is_closed(connection)


@pytest.mark.parametrize("mechanism", [SHA_256, SHA_512])
def test_a_user_can_delete_itself(secured, mechanism):
    run(secured, "users create self", input=password("self"))
    for broker in secured.brokers:
        log_in(broker.port, "self", SHA_512).socket.close()
    assert run(secured, "users delete self", Access("SASL_PLAINTEXT", "self", mechanism)).stdout.count("deleted") == 2


def test_other_logins_of_the_same_name_stay(secured):
    with secured.access("admin").connect(secured.brokers[0].port) as plain:
        for user in ("admin", "node"):
            run(secured, f"users create {user}", input=password(user))
            run(secured, f"users delete {user}")
        run(secured, "topics create replicated --replication-factor 2")
        run(secured, "produce replicated record")
        assert sasl.is_served(plain)
