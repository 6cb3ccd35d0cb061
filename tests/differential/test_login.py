"""SASL listeners: every advertised API without a login, and the answers on the way to one."""

import hashlib
import time

import pytest

from endpoint import Endpoint
from harness import sasl, wire
from harness.kafka import KafkaCluster
from harness.processes import Cluster, wait_for
from message_schemas import schema

SCRAM = "SCRAM-SHA-256"
PLAIN_USERS = f"{sasl.MODULES}.plain.PlainLoginModule required user_alice=secret user_bob=secret;"
SETTINGS = {
    "sasl.enabled.mechanisms": f"PLAIN,{SCRAM},OAUTHBEARER",
    "listener.name.login.plain.sasl.jaas.config": PLAIN_USERS,
    "listener.name.login.plain.connections.max.reauth.ms": "3600000",
    "listener.name.login.scram-sha-256.sasl.jaas.config": f"{sasl.MODULES}.scram.ScramLoginModule required;",
    "listener.name.login.oauthbearer.sasl.jaas.config":
        f"{sasl.MODULES}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=broker;",
    "vltava.sasl.oauthbearer.allow.unsigned.tokens": "true",
    "connection.failed.authentication.delay.ms": "0",
    "sasl.server.max.receive.size": "4096",
}


class Side:
    """One broker with a PLAINTEXT and a SASL listener."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.plaintext = Endpoint(cluster)
        self.port = sasl.add_listener(cluster.brokers[0], "LOGIN")

    def add_scram_user(self, name="alice"):
        salted = hashlib.pbkdf2_hmac("sha256", b"secret", b"salt", 4096)
        user = {"Name": name, "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": salted}
        self.plaintext.call("AlterUserScramCredentials", 0, Upsertions=[user])
        wait_for("the SCRAM user", lambda: self.run([login(SCRAM, name)]) == [(0, "", 0), "served"])

    def run(self, steps):
        """The result of each step on one connection, and whether it is served afterwards."""
        results = []
        with wire.Connection(self.port, 60) as connection:
            try:
                for step in steps:
                    results.append(step(connection))
            except (wire.ConnectionClosed, ConnectionError):
                return [*results, "closed without a response"]
            return [*results, "served" if sasl.is_served(connection) else "closed"]


@pytest.fixture(scope="module")
def sides(tmp_path_factory):
    both = [Side(kind(tmp_path_factory.mktemp("login"), 1, **SETTINGS)) for kind in (KafkaCluster, Cluster)]
    try:
        for side in both:
            side.cluster.start()
            side.add_scram_user()
        yield both
        assert "panicked" not in both[1].cluster.brokers[0].log_text()
    finally:
        for side in both:
            side.cluster.destroy()


def handshake(mechanism, version=1):
    return lambda connection: sasl.handshake(connection, mechanism, version)


def send(token):
    return lambda connection: sasl.authenticate(connection, token)


def login(mechanism, user="alice", secret="secret", version=1):
    def step(connection):
        reply = sasl.log_in(connection, mechanism, user, secret, version)
        # A token's remaining lifetime depends on the moment.
        return reply.error, reply.message, round(reply.lifetime_ms / 3_600_000)

    return step


def request(api, version, **fields):
    """Sends a request with default values. The result is the error code of the APIs that respond."""
    def step(connection):
        codec = schema(api + "Request", version)
        connection.send(codec.key, version, codec.encode(fields), codec.flexible)
        return connection.receive(codec.flexible and api != "ApiVersions").int16()

    return step


def too_new_api_versions(connection):
    return connection.call(wire.API_VERSIONS, 99, b"\0\0\0\0").int16()


def pause(_):
    time.sleep(1.1)


TOKEN = sasl.unsigned_token("alice")
VERSIONS = request("ApiVersions", 0)
CONVERSATIONS = {
    **{f"{mechanism} v{version} {name}": [login(mechanism, user, secret, version)]
       for mechanism in ("PLAIN", SCRAM) for version in (0, 1)
       for name, user, secret in [("valid", "alice", "secret"), ("wrong", "alice", "x"), ("unknown", "x", "secret")]},
    **{f"OAUTHBEARER v{version} {name}": [login("OAUTHBEARER", secret=token, version=version)]
       for version in (0, 1) for name, token in [("valid", TOKEN), ("expired", sasl.unsigned_token("alice", -60))]},
    **{f"mechanism {name!r} v{version}": [handshake(name, version)]
       for name in ("PLAIN", "plain", "", "GSSAPI", "SCRAM-SHA-512") for version in (0, 1)},
    **{f"PLAIN message {token!r}": [handshake("PLAIN"), send(token)]
       for token in (b"", b"\0alice", b"\0\0secret", b"\0alice\0", b"\0alice\0secret\0\0", b"alice\0alice\0secret",
                     b"bob\0alice\0secret")},
    **{f"SCRAM message {token!r}": [handshake(SCRAM), send(token)]
       for token in (b"", b"n,,n=alice", b"n,a=bob,n=alice,r=abc", b"n,,n=alice,r=abc,tokenauth=true")},
    **{f"OAUTHBEARER message {name}": [handshake("OAUTHBEARER"), send(token.encode())]
       for name, token in [("malformed", "n,,"), ("of bob", f"n,a=bob,\x01auth=Bearer {TOKEN}\x01\x01"),
                           ("of another scheme", f"n,,\x01auth=Basic {TOKEN}\x01\x01")]},
    "oversized message": [handshake("PLAIN"), send(b"x" * 4096)],
    "versions first": [VERSIONS, login("PLAIN")],
    "versions twice": [VERSIONS, VERSIONS],
    "versions after a version that is too new": [too_new_api_versions, VERSIONS, login("PLAIN")],
    "versions after an invalid name": [request("ApiVersions", 3), VERSIONS, login("PLAIN")],
    "versions after the handshake": [handshake("PLAIN"), VERSIONS],
    "handshake twice": [handshake("PLAIN"), handshake("PLAIN")],
    "message after the login": [login("PLAIN"), send(b"")],
    "handshake in a session that never expires": [login(SCRAM), handshake(SCRAM)],
    "re-authentication": [login("PLAIN"), login("PLAIN"), pause, login("PLAIN")],
    "re-authentication with v0": [login("PLAIN"), login("PLAIN", version=0)],
    "re-authentication too soon": [login("PLAIN"), login("PLAIN"), handshake("PLAIN")],
    "re-authentication as another user": [login("PLAIN"), login("PLAIN", "bob")],
    "re-authentication with a wrong password": [login("PLAIN"), login("PLAIN", secret="x")],
    "re-authentication with another mechanism": [login("PLAIN"), handshake(SCRAM), send(b"n,,n=alice,r=abc")],
    "re-authentication with an unknown mechanism": [login("PLAIN"), handshake("GSSAPI")],
}

#: Intended differences: Kafka closes the connection without a response. Vltava first reports this error.
UNANSWERED_BY_KAFKA = {
    "OAUTHBEARER message of another scheme": sasl.SASL_AUTHENTICATION_FAILED,
    "re-authentication with an unknown mechanism": sasl.UNSUPPORTED_SASL_MECHANISM,
}


@pytest.mark.long
@pytest.mark.parametrize("name", CONVERSATIONS)
def test_conversation(sides, name):
    kafka, vltava = (side.run(CONVERSATIONS[name]) for side in sides)
    if name in UNANSWERED_BY_KAFKA:
        assert (vltava[-2][0], vltava[-1]) == (UNANSWERED_BY_KAFKA[name], "closed")
        vltava[-2:] = ["closed without a response"]
    if name == "re-authentication too soon":
        # On a slow machine the second may pass on either side. The handshake then begins a login.
        kafka, vltava = ([*results[:2], results[2][0] in (0, sasl.ILLEGAL_SASL_STATE)] for results in (kafka, vltava))
    assert vltava == kafka


def test_no_api_is_served_before_the_handshake(sides):
    advertised = sides[1].plaintext.advertised()
    assert {"Produce", "SaslHandshake", "SaslAuthenticate"} <= set(advertised)
    for api, versions in advertised.items():
        for version in versions:
            for before in ([], [VERSIONS]):
                kafka, vltava = (side.run([*before, request(api, version)]) for side in sides)
                assert vltava == kafka, f"{api} v{version}"
                assert api in ("ApiVersions", "SaslHandshake") or vltava[len(before):] == ["closed without a response"]


def test_no_api_is_served_between_the_handshake_and_the_login(sides):
    """An intended difference: Kafka sends the API's own error response before it closes the connection."""
    for api, versions in sides[1].plaintext.advertised().items():
        kafka, vltava = (side.run([handshake("PLAIN"), request(api, versions[-1])]) for side in sides)
        assert kafka[-1] != "served", api
        if api in ("ApiVersions", "SaslHandshake", "SaslAuthenticate"):
            assert vltava == kafka, api
        else:
            assert vltava[1:] == ["closed without a response"], api


def test_a_deleted_user_loses_its_connections(sides):
    """An intended difference: Kafka serves them until they must log in again, which by default is never."""
    def is_served(side):
        side.add_scram_user("leaver")
        with wire.Connection(side.port, 60) as connection:
            assert sasl.log_in(connection, SCRAM, "leaver", "secret").error == 0
            side.plaintext.call("AlterUserScramCredentials", 0, Deletions=[{"Name": "leaver", "Mechanism": 1}])
            wait_for("the deletion", lambda: side.run([login(SCRAM, "leaver")])[-1] != "served")
            return sasl.is_served(connection)

    assert [is_served(side) for side in sides] == [True, False]


def test_sasl_requests_on_a_listener_without_sasl(sides):
    for api, fields in [("SaslHandshake", {"Mechanism": "PLAIN"}), ("SaslAuthenticate", {"AuthBytes": b"x"})]:
        for version in sides[1].plaintext.advertised()[api]:
            kafka, vltava = (side.plaintext.call(api, version, **fields) for side in sides)
            assert vltava == kafka
