"""Clusters with TLS, SASL and ACLs, and clients of them.

    cluster = SecureCluster(tmp_path, brokers=3, protocol="SASL_SSL", authorizer=True).start()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **cluster.access("alice").librdkafka()})
    with cluster.access("bob").connect(cluster.brokers[0].port) as connection: ...

The users are `admin` (a super user), `alice` and `bob`. Each has a PLAIN password and a certificate, and both give the
principal `User:<name>`. `Broker.connect` and the methods of `Cluster` act as `admin`.
"""

import ssl
import struct
from dataclasses import dataclass
from pathlib import Path

from . import certificates, wire
from .processes import Broker, Cluster

USERS = ("admin", "alice", "bob")
NODE_USER = "node"
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36


def password(user: str) -> str:
    return f"{user}-secret"


def jaas(mechanism: str, user: str, known_users: tuple[str, ...] = ()) -> str:
    """A value of `sasl.jaas.config` that logs in as `user`. With PLAIN, a listener accepts `known_users`."""
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    known = "".join(f' user_{name}="{password(name)}"' for name in known_users if mechanism == "PLAIN")
    return f'org.apache.kafka.common.security.{module} required username="{user}" password="{password(user)}"{known};'


@dataclass(frozen=True)
class Access:
    """How one user reaches a listener: by certificate on SSL, by password with SASL. Without `user`, anonymously."""

    protocol: str
    user: str | None
    mechanism: str = "PLAIN"

    @property
    def uses_tls(self) -> bool:
        return self.protocol.endswith("SSL")

    @property
    def uses_sasl(self) -> bool:
        return self.protocol.startswith("SASL")

    @property
    def identity(self) -> certificates.Identity | None:
        return certificates.shared().issue(self.user) if self.user and self.protocol == "SSL" else None

    def librdkafka(self) -> dict[str, str]:
        settings = {"security.protocol": self.protocol}
        if self.uses_tls:
            settings["ssl.ca.location"] = str(certificates.shared().certificate)
        if identity := self.identity:
            settings |= {"ssl.certificate.location": str(identity.certificate), "ssl.key.location": str(identity.key)}
        if self.uses_sasl and self.user:
            settings |= {"sasl.mechanism": self.mechanism, "sasl.username": self.user,
                         "sasl.password": password(self.user)}
        return settings

    def java(self) -> dict[str, str]:
        """The properties of a Java client or of Vltava's tools."""
        settings = {"security.protocol": self.protocol}
        if self.uses_tls:
            settings |= certificates.shared().settings()
        if identity := self.identity:
            settings |= identity.settings()
        if self.uses_sasl and self.user:
            settings |= {"sasl.mechanism": self.mechanism, "sasl.jaas.config": jaas(self.mechanism, self.user)}
        return settings

    def write(self, file: Path) -> Path:
        """Writes a file for `--command-config`."""
        file.write_text("".join(f"{name}={value}\n" for name, value in self.java().items()))
        return file

    def open(self, port: int, timeout: float = 30.0) -> wire.Connection:
        """A connection after its TLS handshake, before any login."""
        connection = wire.Connection(port, timeout)
        if self.uses_tls:
            context = ssl.create_default_context(cafile=certificates.shared().certificate)
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            if identity := self.identity:
                context.load_cert_chain(identity.certificate, identity.key)
            connection.socket = context.wrap_socket(connection.socket, server_hostname="localhost")
        return connection

    def connect(self, port: int, timeout: float = 30.0) -> wire.Connection:
        """A connection that is logged in, always with PLAIN."""
        connection = self.open(port, timeout)
        if self.uses_sasl and self.user:
            assert connection.call(SASL_HANDSHAKE, 1, wire.string("PLAIN")).int16() == 0
            token = self.plain_token()
            reader = connection.call(SASL_AUTHENTICATE, 0, struct.pack(">i", len(token)) + token)
            assert reader.int16() == 0, reader.string()
        return connection

    def plain_token(self) -> bytes:
        assert self.user
        return f"\0{self.user}\0{password(self.user)}".encode()


class SecureBroker(Broker):
    """A node whose `connect` authenticates."""

    def __init__(self, like: Broker, access: Access) -> None:
        super().__init__(like.node_id, like.directory, like.settings, like.port, like.home, like.http_port)
        self.access = access

    def connect(self, timeout: float = 30.0) -> wire.Connection:
        assert self.port
        return self.access.connect(self.port, timeout)


class SecureCluster(Cluster):
    """Clients use the listener CLIENT with `protocol`, and nodes the listener CONTROLLER with `node_protocol`.

    With `shared_port` there is no controller listener, and nodes use CLIENT. Node `n` has the certificate
    `CN=node-<n>`, copied to `key_store(node)`. With SASL all nodes log in as `node`. `overrides` are broker settings in
    which `_` stands for `.`; for others, change a node's `settings` before it starts.
    """

    def __init__(self, directory: Path, brokers: int = 1, protocol: str = "SASL_SSL", node_protocol: str | None = None,
                 node_mechanism: str = "PLAIN", authorizer: bool = False, shared_port: bool = False,
                 separate_controller: bool = False, **overrides: str) -> None:
        super().__init__(directory, brokers, separate_controller)
        self.protocol = protocol
        self.brokers = [SecureBroker(broker, self.access("admin")) for broker in self.brokers]
        principals = ";".join(f"User:{name}" for name in [NODE_USER, *(f"node-{node.node_id}" for node in self.nodes)])
        common = {
            "listener.security.protocol.map": f"CLIENT:{protocol},CONTROLLER:{node_protocol or protocol}",
            **certificates.shared().settings(),
            "ssl.keystore.type": "PEM",
            "ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=([^,]*)$/$1/,DEFAULT",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "sasl.mechanism.controller.protocol": node_mechanism,
            "sasl.mechanism.inter.broker.protocol": node_mechanism,
            "super.users": f"User:admin;{principals}",
            "vltava.node.principals": principals,
            **({"authorizer.class.name": AUTHORIZER} if authorizer else {}),
        }
        for node in self.nodes:
            node.directory.mkdir(parents=True, exist_ok=True)
            node.settings |= common | {"ssl.keystore.location": str(key_store(node))}
            key_store(node).write_bytes(certificates.shared().issue(f"node-{node.node_id}").key_store().read_bytes())
            if node.port:
                node.settings["listeners"] = node.settings["listeners"].replace("PLAINTEXT://", "CLIENT://")
                node.settings["inter.broker.listener.name"] = "CLIENT"
                node.settings |= listener_jaas("client")
            if shared_port:
                node.settings["listeners"] = f"CLIENT://{node.address}"
                node.settings["controller.quorum.voters"] = ",".join(f"{n.node_id}@{n.address}" for n in self.brokers)
                del node.settings["controller.listener.names"]
            else:
                node.settings |= listener_jaas("controller")
            node.settings |= {name.replace("_", "."): value for name, value in overrides.items()}

    def access(self, user: str | None, mechanism: str = "PLAIN") -> Access:
        return Access(self.protocol, user, mechanism)


def listener_jaas(listener: str) -> dict[str, str]:
    users = (NODE_USER, *USERS)
    return {
        f"listener.name.{listener}.{mechanism.lower()}.sasl.jaas.config": jaas(mechanism, NODE_USER, users)
        for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
    }


def key_store(node: Broker) -> Path:
    return node.directory / "keystore.pem"


def listener_port(node: Broker, name: str) -> int:
    listeners = dict(listener.split("://") for listener in node.settings["listeners"].split(","))
    return int(listeners[name].rpartition(":")[2])
