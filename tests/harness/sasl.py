"""SASL logins by hand, message by message, and a SASL listener for a test's broker."""

import base64
import hashlib
import hmac
import json
import struct
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from . import wire
from .processes import Broker, free_ports

SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36
UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, SASL_AUTHENTICATION_FAILED = 33, 34, 58
MODULES = "org.apache.kafka.common.security"


class Reply(NamedTuple):
    """A SaslAuthenticate response."""

    error: int
    message: str | None
    token: bytes
    lifetime_ms: int


def add_listener(broker: Broker, name: str) -> int:
    """Gives a broker that has not started one more listener, with SASL_PLAINTEXT. Returns its port."""
    (port,) = free_ports(1)
    broker.settings["listeners"] += f",{name}://127.0.0.1:{port}"
    broker.settings["listener.security.protocol.map"] += f",{name}:SASL_PLAINTEXT"
    return port


def handshake(connection: wire.Connection, mechanism: str, version: int = 1) -> tuple[int, list[str]]:
    """The error code and the enabled mechanisms, sorted."""
    reader = connection.call(SASL_HANDSHAKE, version, wire.string(mechanism))
    return reader.int16(), sorted(reader.array(reader.string))


def authenticate(connection: wire.Connection, token: bytes) -> Reply:
    reader = connection.call(SASL_AUTHENTICATE, 1, struct.pack(">i", len(token)) + token)
    return Reply(reader.int16(), reader.string(), reader.take(reader.int32()), reader.int64())


def authenticate_raw(connection: wire.Connection, token: bytes) -> Reply:
    """After SaslHandshake v0, a message has a length but no header."""
    connection.socket.sendall(struct.pack(">i", len(token)) + token)
    (length,) = struct.unpack(">i", connection.read_exactly(4))
    return Reply(0, "", connection.read_exactly(length), 0)


def log_in(connection: wire.Connection, mechanism: str, user: str, secret: str, version: int = 1) -> Reply:
    """Runs a whole login and returns its last reply. `secret` is the password or the token."""
    assert handshake(connection, mechanism, version)[0] == 0

    def send(token: bytes) -> Reply:
        return (authenticate if version else authenticate_raw)(connection, token)

    if mechanism == "PLAIN":
        return send(f"\0{user}\0{secret}".encode())
    if mechanism == "OAUTHBEARER":
        reply = send(f"n,,\x01auth=Bearer {secret}\x01\x01".encode())
        return send(b"\x01") if reply.token else reply
    return scram(send, mechanism, user, secret)


def scram(send: Callable[[bytes], Reply], mechanism: str, user: str, password: str,
          repeat_nonce: bool = False) -> Reply:
    """The client's side of SCRAM. It checks the server's signature. librdkafka before 2.6.1 repeats its nonce."""
    digest, nonce = "sha" + mechanism[-3:], "clientnonce"
    first = f"n={user},r={nonce}"
    reply = send(f"n,,{first}".encode())
    if reply.error:
        return reply
    challenge = dict(part.split("=", 1) for part in reply.token.decode().split(","))
    salted = hashlib.pbkdf2_hmac(digest, password.encode(), base64.b64decode(challenge["s"]), int(challenge["i"]))
    last = f"c=biws,r={nonce * repeat_nonce}{challenge['r']}"
    signed = f"{first},{reply.token.decode()},{last}".encode()
    client_key = hmac.digest(salted, b"Client Key", digest)
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), signed, digest)
    proof = bytes(left ^ right for left, right in zip(client_key, signature, strict=True))
    reply = send(f"{last},p=".encode() + base64.b64encode(proof))
    expected = hmac.digest(hmac.digest(salted, b"Server Key", digest), signed, digest)
    assert reply.error or reply.token == b"v=" + base64.b64encode(expected)
    return reply


def base64url(value: bytes | dict[str, Any]) -> str:
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def unsigned_token(user: str, lifetime_seconds: int = 3600) -> str:
    return f"{base64url({'alg': 'none'})}.{base64url({'sub': user, 'exp': int(time.time()) + lifetime_seconds})}."


def is_served(connection: wire.Connection) -> bool:
    """Whether the broker answers a Metadata request rather than closing the connection."""
    try:
        return bool(wire.metadata(connection, [])["brokers"])
    except (wire.ConnectionClosed, ConnectionError):
        return False


def is_closed(connection: wire.Connection) -> bool:
    """Waits until the broker closes the connection or sends something."""
    try:
        return not connection.socket.recv(1)
    except ConnectionError:
        return True
