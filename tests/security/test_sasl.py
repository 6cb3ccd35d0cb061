"""SASL on a running broker: each mechanism, re-authentication, limits before login, and the first SCRAM users."""

import base64
import json
import re
import ssl
import struct
import subprocess
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    ConfigResource,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)

from harness import sasl, wire
from harness.certificates import openssl
from harness.processes import Cluster, Home, wait_for

PASSWORD, WRONG = "correct-h0rse", "wrong-h0rse"
SCRAM = "SCRAM-SHA-256"
WITH_PASSWORD = ["PLAIN", SCRAM, "SCRAM-SHA-512"]
MECHANISMS = [*WITH_PASSWORD, "OAUTHBEARER"]
PLAIN_MODULE = f"{sasl.MODULES}.plain.PlainLoginModule required"
PLAIN_USERS = f'{PLAIN_MODULE} user_alice="{PASSWORD}" user_bob="{PASSWORD}";'
INITIAL_USERS = "vltava.scram.initial.users"
SESSION_MS = 2000
MAX_RECEIVE_SIZE = 512 * 1024


class Key:
    """An RSA key of the issuer."""

    def __init__(self, directory, name):
        self.name, self.file = name, directory / f"{name}.pem"
        openssl("genrsa", "-out", self.file, "2048")
        modulus = bytes.fromhex(openssl("rsa", "-in", self.file, "-noout", "-modulus").strip().partition("=")[2])
        # With a sign byte, as issuers written in Java publish it.
        self.public = {"kty": "RSA", "use": "sig", "kid": name, "n": sasl.base64url(b"\0" + modulus), "e": "AQAB"}

    def token(self, algorithm="RS256", **changes):
        claims = {"sub": "alice", "iss": "issuer", "aud": "kafka", "exp": int(time.time()) + 3600, **changes}
        signed = f"{sasl.base64url({'alg': algorithm, 'kid': self.name})}.{sasl.base64url(claims)}"
        padding = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest"] * (algorithm[0] == "P")
        command = ["openssl", "dgst", f"-sha{algorithm[2:]}", "-sign", self.file, *padding]
        signature = subprocess.run(command, input=signed.encode(), capture_output=True, check=True).stdout
        return f"{signed}.{sasl.base64url(signature)}"


class Issuer(ThreadingHTTPServer):
    """Publishes a key set over HTTPS."""

    def __init__(self, directory, identity):
        super().__init__(("127.0.0.1", 0), self.Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.key_store())
        self.socket = context.wrap_socket(self.socket, server_side=True)
        self.key = Key(directory, "first")
        self.published, self.fetches = [self.key], 0

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.server.fetches += 1
            body = json.dumps({"keys": [key.public for key in self.server.published]}).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


class Server:
    """A broker with a PLAINTEXT listener, and SASL listeners by name."""

    def __init__(self, directory, listeners=("LOGIN",), **settings):
        self.cluster = Cluster(directory, 1, **settings)
        (self.broker,) = self.cluster.brokers
        self.ports = {name: sasl.add_listener(self.broker, name) for name in listeners}

    def connect(self, listener="LOGIN"):
        return wire.Connection(self.ports[listener], 60)

    def accepts(self, mechanism, user, secret, listener="LOGIN"):
        with self.connect(listener) as connection:
            reply = sasl.log_in(connection, mechanism, user, secret)
            assert reply.error in (0, sasl.SASL_AUTHENTICATION_FAILED)
            assert sasl.is_served(connection) == (reply.error == 0)
            return reply.error == 0

    def count(self, listener, mechanism, outcome):
        labels = f'listener="{listener}",mechanism="{mechanism}",outcome="{outcome}"'
        found = re.search(rf"^vltava_sasl_logins_total{{{labels}}} (\d+)", self.broker.get("/metrics", 60)[1], re.M)
        return int(found[1]) if found else 0

    def await_log(self, *parts):
        def is_logged():
            return any(all(part in line for part in parts) for line in self.broker.log_text().splitlines())

        wait_for(f"a log line with {parts}", is_logged)


@pytest.fixture(scope="module")
def issuer(tmp_path_factory, authority):
    with Issuer(tmp_path_factory.mktemp("issuer"), authority.issue("issuer")) as issuer:
        threading.Thread(target=issuer.serve_forever, daemon=True).start()
        yield issuer
        issuer.shutdown()


@pytest.fixture(scope="module")
def server(tmp_path_factory, issuer, authority):
    """On BRIEF, sessions are short. On STRICT, a login must be quick."""
    trust = f'ssl.truststore.location="{authority.trust_store()}"'
    oauth = f"{sasl.MODULES}.oauthbearer.OAuthBearerLoginModule required {trust};"
    server = Server(tmp_path_factory.mktemp("sasl"), ("LOGIN", "BRIEF", "STRICT"), **{
        "sasl.enabled.mechanisms": ",".join(MECHANISMS),
        "listener.name.login.plain.sasl.jaas.config": PLAIN_USERS,
        "listener.name.login.oauthbearer.sasl.jaas.config": oauth,
        "listener.name.brief.sasl.enabled.mechanisms": f"PLAIN,{SCRAM}",
        "listener.name.brief.plain.sasl.jaas.config": PLAIN_USERS,
        "listener.name.brief.connections.max.reauth.ms": str(SESSION_MS),
        "listener.name.strict.sasl.enabled.mechanisms": SCRAM,
        "listener.name.strict.vltava.sasl.login.timeout.ms": "500",
        "sasl.oauthbearer.jwks.endpoint.url": f"https://127.0.0.1:{issuer.server_port}/keys",
        "sasl.oauthbearer.expected.issuer": "issuer",
        "sasl.oauthbearer.expected.audience": "kafka",
        INITIAL_USERS: ",".join(f"{name}=[name=alice,password={PASSWORD}]" for name in WITH_PASSWORD[1:]),
    })
    try:
        server.cluster.start()
        yield server
    finally:
        server.cluster.destroy()


def client_settings(server, mechanism, secret, listener="LOGIN"):
    settings = {"bootstrap.servers": f"127.0.0.1:{server.ports[listener]}", "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": mechanism}
    if mechanism == "OAUTHBEARER":
        return settings | {"oauth_cb": lambda _: (secret, time.time() + 3600, "alice", {"trace": "1"})}
    return settings | {"sasl.username": "alice", "sasl.password": secret}


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_librdkafka_produces_and_consumes(server, issuer, mechanism):
    settings = client_settings(server, mechanism, issuer.key.token() if mechanism == "OAUTHBEARER" else PASSWORD)
    # Larger than any frame that is allowed before the login.
    value = b"x" * (MAX_RECEIVE_SIZE + 1)
    producer = Producer(settings)
    producer.produce(mechanism, value)
    assert producer.flush(60) == 0
    consumer = Consumer(settings | {"group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(mechanism, 0, 0)])
    assert consumer.poll(60).value() == value
    consumer.close()
    assert server.count("LOGIN", mechanism, "success") >= 2
    server.await_log("logged in", "User:alice", mechanism)


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_librdkafka_reports_wrong_credentials(server, mechanism):
    errors = []
    producer = Producer(client_settings(server, mechanism, WRONG) | {"error_cb": errors.append})
    wait_for("an authentication error", lambda: producer.poll(0.05) >= 0 and any(
        error.code() == KafkaError._AUTHENTICATION for error in errors), 60)
    wait_for("the metric", lambda: server.count("LOGIN", mechanism, "failure"))
    server.await_log("login failed", mechanism)


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_handshake_v0_carries_raw_messages(server, issuer, mechanism):
    with server.connect() as connection:
        sasl.log_in(connection, mechanism, "alice", issuer.key.token() if mechanism == "OAUTHBEARER" else PASSWORD, 0)
        assert sasl.is_served(connection)
    with server.connect() as connection, pytest.raises(wire.ConnectionClosed):
        sasl.log_in(connection, mechanism, "alice", WRONG, 0)


def test_scram_accepts_the_repeated_nonce_of_old_librdkafka(server):
    with server.connect() as connection:
        sasl.handshake(connection, SCRAM)
        sasl.scram(lambda token: sasl.authenticate(connection, token), SCRAM, "alice", PASSWORD, repeat_nonce=True)
        assert sasl.is_served(connection)


@pytest.mark.parametrize("mechanism", WITH_PASSWORD)
def test_an_unknown_user_fails_like_a_wrong_password_after_the_delay(server, mechanism):
    replies = []
    for user in ("alice", "nobody"):
        with server.connect() as connection:
            started = time.monotonic()
            replies.append(sasl.log_in(connection, mechanism, user, WRONG))
            assert time.monotonic() - started >= 0.1
            assert sasl.is_closed(connection)
    assert replies[0] == replies[1]
    assert replies[0].error == sasl.SASL_AUTHENTICATION_FAILED
    server.await_log("login failed", mechanism, "nobody", "unknown user")


def test_an_unknown_user_gets_the_same_plausible_salt_every_time(server):
    def salt(user):
        with server.connect() as connection:
            sasl.handshake(connection, SCRAM)
            challenge = sasl.authenticate(connection, f"n,,n={user},r=abc".encode()).token
        return base64.b64decode(re.fullmatch(rb"r=abc\w+,s=(.+),i=4096", challenge)[1])

    assert salt("nobody") == salt("nobody") != salt("other")
    assert all(re.fullmatch(rb"[0-9a-z]{20,26}", salt(user)) for user in ("alice", "nobody"))


def test_requests_behind_a_failed_login_are_not_served(server):
    with server.connect() as connection:
        sasl.handshake(connection, "PLAIN")
        token = f"\0alice\0{WRONG}".encode()
        connection.send(sasl.SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token)
        connection.send(wire.METADATA, 4, struct.pack(">i", 1) + wire.string("smuggled") + b"\1")
        with pytest.raises((wire.ConnectionClosed, ConnectionError)):
            assert connection.receive().int16() == sasl.SASL_AUTHENTICATION_FAILED
            connection.receive()
    assert server.cluster.topic("smuggled") == {}


@pytest.mark.long
def test_librdkafka_reauthenticates_on_its_connection(server):
    errors = []
    producer = Producer(client_settings(server, SCRAM, PASSWORD, "BRIEF"))

    def has_renewed_twice():
        producer.produce("renewed", b"x", on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
        return server.count("BRIEF", SCRAM, "reauthenticated") >= 2

    wait_for("two re-authentications", has_renewed_twice, 60)
    assert set(errors) == {None}


def test_an_expired_session_serves_nothing_until_it_is_renewed(server):
    with server.connect("BRIEF") as late, server.connect("BRIEF") as renewing:
        for connection in (late, renewing):
            assert sasl.log_in(connection, "PLAIN", "alice", PASSWORD).lifetime_ms == SESSION_MS
        time.sleep(SESSION_MS / 1000)
        assert not sasl.is_served(late)
        assert sasl.log_in(renewing, "PLAIN", "alice", PASSWORD).error == 0
        assert sasl.is_served(renewing)
    assert server.count("BRIEF", "PLAIN", "expired") == 1
    server.await_log("session expired", "User:alice")


def test_reauthentication_cannot_change_the_user_or_the_mechanism(server):
    for user, password in [("bob", PASSWORD), ("alice", WRONG)]:
        with server.connect("BRIEF") as connection:
            sasl.log_in(connection, "PLAIN", "alice", PASSWORD)
            assert sasl.log_in(connection, "PLAIN", user, password).error == sasl.SASL_AUTHENTICATION_FAILED
            assert sasl.is_closed(connection)
    with server.connect("BRIEF") as connection:
        sasl.log_in(connection, "PLAIN", "alice", PASSWORD)
        with pytest.raises(wire.ConnectionClosed):
            sasl.log_in(connection, SCRAM, "alice", PASSWORD)
    with server.connect("BRIEF") as connection:
        sasl.log_in(connection, "PLAIN", "alice", PASSWORD)
        sasl.handshake(connection, "PLAIN")
        assert not sasl.is_served(connection)


def test_a_session_ends_with_its_token(server, issuer):
    with server.connect() as connection:
        expiry = int(time.time()) + 3
        reply = sasl.log_in(connection, "OAUTHBEARER", "", issuer.key.token(exp=expiry))
        assert reply.error == 0
        assert reply.lifetime_ms > 0
        time.sleep(reply.lifetime_ms / 1000)
        assert time.time() >= expiry - 0.01
        assert not sasl.is_served(connection)


@pytest.mark.parametrize("algorithm", ["RS384", "RS512", "PS256", "PS384", "PS512"])
def test_signature_algorithms(server, issuer, algorithm):
    token = issuer.key.token(algorithm)
    assert server.accepts("OAUTHBEARER", "", token)
    header, _, signature = token.split(".")
    assert not server.accepts("OAUTHBEARER", "", f"{header}.{issuer.key.token(sub='admin').split('.')[1]}.{signature}")


def test_tokens_for_others_or_from_the_past_are_refused(server, issuer):
    for token, reason in [
        (issuer.key.token(iss="other"), "sasl.oauthbearer.expected.issuer"),
        (issuer.key.token(aud="other"), "sasl.oauthbearer.expected.audience"),
        (issuer.key.token(exp=int(time.time()) - 60), "the token has expired"),
        (sasl.unsigned_token("alice"), "supported signature"),
    ]:
        assert not server.accepts("OAUTHBEARER", "", token)
        server.await_log("login failed", reason)


def test_the_issuer_rotates_its_key(server, issuer, tmp_path):
    old, new = issuer.key, Key(tmp_path, "second")
    token, fetches, started = new.token(), issuer.fetches, time.monotonic()
    for _ in range(8):
        assert not server.accepts("OAUTHBEARER", "", token)
    assert issuer.fetches - fetches <= 1 + time.monotonic() - started, "at most one fetch a second"
    issuer.key, issuer.published = new, [new]
    wait_for("the new key to be accepted", lambda: server.accepts("OAUTHBEARER", "", token))
    assert not server.accepts("OAUTHBEARER", "", old.token())


def test_a_frame_before_the_login_is_limited(server):
    with server.connect() as connection:
        connection.socket.sendall(struct.pack(">i", MAX_RECEIVE_SIZE + 1))
        assert sasl.is_closed(connection)
    server.await_log("login failed", "sasl.server.max.receive.size")
    with server.connect() as connection:
        reply = sasl.log_in(connection, "PLAIN", "alice", "x" * (MAX_RECEIVE_SIZE - 100))
        assert reply.error == sasl.SASL_AUTHENTICATION_FAILED


def test_a_login_has_a_deadline_that_progress_does_not_extend(server):
    with server.connect("STRICT") as silent, server.connect("STRICT") as slow:
        slow.socket.sendall(struct.pack(">i", 10_000))
        with pytest.raises(ConnectionError):
            for _ in range(1000):
                slow.socket.sendall(b"x")
                time.sleep(0.05)
        assert sasl.is_closed(silent)
    server.await_log("login failed", "vltava.sasl.login.timeout.ms")


def test_unfinished_frames_share_a_memory_budget_and_delay_no_small_login(server):
    """The connections offer 250 MiB. The budget is 32 MiB."""
    before = server.broker.resident_bytes()
    frame = struct.pack(">i", MAX_RECEIVE_SIZE) + bytes(MAX_RECEIVE_SIZE - 1)
    with ExitStack() as stack:
        for _ in range(500):
            connection = stack.enter_context(server.connect())
            connection.socket.setblocking(False)
            connection.socket.send(frame)
        for _ in range(20):
            assert server.accepts("PLAIN", "alice", PASSWORD)
            assert server.broker.resident_bytes() - before < 100 * 1024 * 1024
            time.sleep(0.05)


def test_no_secret_is_shown(server, issuer):
    token = issuer.key.token(aud="other")
    for mechanism, secret in [("PLAIN", PASSWORD), ("PLAIN", WRONG), (SCRAM, WRONG), ("OAUTHBEARER", token)]:
        server.accepts(mechanism, "alice", secret)
    server.await_log("login failed", "audience")
    admin = AdminClient(client_settings(server, "PLAIN", PASSWORD))
    (described,) = admin.describe_configs([ConfigResource("broker", "1")]).values()
    configs = described.result(60)
    assert configs[INITIAL_USERS].is_sensitive
    values = [[entry.value, *(synonym.value for synonym in entry.synonyms.values())] for entry in configs.values()]
    for shown in (server.broker.log_text(), server.broker.get("/metrics", 60)[1], repr(values)):
        assert "h0rse" not in shown
        assert token.split(".")[2] not in shown


def test_a_restart_does_not_restore_initial_users(tmp_path, nodes):
    users = " ".join(f"{SCRAM}=[name={name},password={PASSWORD}]" for name in ("alice", "bob", "carol"))
    server = Server(tmp_path, **{"sasl.enabled.mechanisms": SCRAM, INITIAL_USERS: users})
    nodes.append(server.broker)
    server.cluster.start()
    assert server.accepts(SCRAM, "bob", PASSWORD), "the users exist as soon as the broker serves"
    admin = AdminClient(client_settings(server, SCRAM, PASSWORD))
    changes = admin.alter_user_scram_credentials([
        UserScramCredentialDeletion("bob", ScramMechanism.SCRAM_SHA_256),
        UserScramCredentialUpsertion("carol", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 8192), b"new", b"salt"),
    ])
    for change in changes.values():
        change.result(60)
    del admin
    server.cluster.stop()
    server.cluster.start()
    server.await_log(INITIAL_USERS, "no further effect")
    logins = [("alice", PASSWORD), ("bob", PASSWORD), ("carol", PASSWORD), ("carol", "new")]
    assert [server.accepts(SCRAM, *login) for login in logins] == [True, False, False, True]


def with_jaas_file(directory, text, listeners=("LOGIN",), **settings):
    file = directory / "jaas.conf"
    file.write_text(text)
    server = Server(directory, listeners, **{"sasl.enabled.mechanisms": "PLAIN", **settings})
    server.broker.home = Home("127.0.0.1", ("env", f"KAFKA_OPTS=-Xmx1G -Djava.security.auth.login.config={file}"))
    return server


def test_users_come_from_the_jaas_file_in_kafka_opts(tmp_path, nodes):
    server = with_jaas_file(tmp_path, f"""
        KafkaServer {{ {PLAIN_USERS} }};
        own.KafkaServer {{ {PLAIN_MODULE} user_carol="{PASSWORD}"; }};
    """, ("LOGIN", "OWN"))
    nodes.append(server.broker)
    server.cluster.start()
    logins = [("alice", "LOGIN"), ("carol", "LOGIN"), ("alice", "OWN"), ("carol", "OWN")]
    assert [server.accepts("PLAIN", user, PASSWORD, name) for user, name in logins] == [True, False, False, True]


@pytest.mark.parametrize(("text", "settings", "cause"), [
    (f'KafkaServer {{\n{PLAIN_MODULE}\nuser_alice="{PASSWORD}"\n}};', {}, "jaas.conf: line 3: expected ';'"),
    (f"KafkaServer {{ com.example.LdapLoginModule required password={PASSWORD}; }};", {}, "LdapLoginModule"),
    ("", {"sasl.enabled.mechanisms": "GSSAPI"}, "Kerberos"),
    ("", {"sasl.enabled.mechanisms": "OAUTHBEARER"}, "sasl.oauthbearer.jwks.endpoint.url"),
    ("", {"sasl.enabled.mechanisms": SCRAM, INITIAL_USERS: f"alice:{PASSWORD}"}, f"{INITIAL_USERS}: entry 1"),
], ids=["syntax", "class", "kerberos", "keys", "users"])
def test_a_wrong_setting_stops_the_start_and_names_the_cause(tmp_path, nodes, text, settings, cause):
    broker = with_jaas_file(tmp_path, text, **settings).broker
    nodes.append(broker)
    broker.start()
    assert broker.process.wait(60) != 0
    assert cause in broker.log_text()
    assert PASSWORD not in broker.log_text()
