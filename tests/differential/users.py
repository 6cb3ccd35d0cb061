"""Users with chosen permissions on both clusters. Everything else is sent by `User:ANONYMOUS`, a super user."""

import copy
from collections.abc import Callable, Iterable

from compare import errors
from endpoint import TIMEOUT_SECONDS, Endpoint
from harness import wire
from harness.processes import Cluster, free_ports
from pair import Pair
from message_schemas import Message

RESOURCE_TYPES = {"Topic": 2, "Group": 3, "Cluster": 4, "TransactionalId": 5, "User": 7}
OPERATIONS = {
    "All": 2, "Read": 3, "Write": 4, "Create": 5, "Delete": 6, "Alter": 7, "Describe": 8, "ClusterAction": 9,
    "DescribeConfigs": 10, "AlterConfigs": 11, "IdempotentWrite": 12, "CreateTokens": 13,
}
LITERAL, PREFIXED = 3, 4
DENY, ALLOW = 2, 3
PASSWORD = "secret"


def user_with(permissions: Iterable[str]) -> str:
    """The name of the user who has permissions such as "Read.Topic" on every resource of the type, and no others."""
    return "-".join(sorted(permissions)) or "nobody"


def acl(user: str, permission: str, name: str = "*", pattern: int = LITERAL, kind: int = ALLOW) -> Message:
    """An ACL under the field names of both creations and filters."""
    operation, resource_type = permission.split(".")
    fields = {
        "ResourceType": RESOURCE_TYPES[resource_type], "PatternType": pattern, "Principal": f"User:{user}", "Host": "*",
        "ResourceName": "kafka-cluster" if resource_type == "Cluster" else name,
    }
    filters = {field + "Filter": value for field, value in fields.items()}
    shared = {"Operation": OPERATIONS[operation], "PermissionType": kind}
    return fields | filters | shared | {"ResourcePatternType": pattern}


def secure(cluster: Cluster, users: Iterable[str]) -> int:
    """Configures the authorizer and a SASL listener for `users`. Returns that listener's port."""
    (port,) = free_ports(1)
    accounts = " ".join(f'user_{user}="{PASSWORD}"' for user in users)
    settings = cluster.brokers[0].settings
    settings["listeners"] += f",USERS://127.0.0.1:{port}"
    settings["listener.security.protocol.map"] += ",USERS:SASL_PLAINTEXT"
    settings["sasl.enabled.mechanisms"] = "PLAIN"
    settings["listener.name.users.plain.sasl.jaas.config"] = (
        f"org.apache.kafka.common.security.plain.PlainLoginModule required {accounts};"
    )
    settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    settings["super.users"] = "User:ANONYMOUS"
    return port


class UserEndpoint(Endpoint):
    """Sends requests as a user. The super user waits for what they complete later."""

    def __init__(self, admin: Endpoint, port: int, user: str) -> None:
        super().__init__(admin.cluster)
        self.admin, self.port, self.user = admin, port, user

    def begin(self, api: str, version: int, request: Message) -> Callable[[], Message]:
        if not self.idle:
            self.idle.append(wire.Connection(self.port, TIMEOUT_SECONDS))
            assert not errors(self.call("SaslHandshake", 1, Mechanism="PLAIN"))
            assert not errors(self.call("SaslAuthenticate", 1, AuthBytes=f"\0{self.user}\0{PASSWORD}".encode()))
        return super().begin(api, version, request)

    def await_metadata(self) -> None:
        self.admin.await_metadata()

    def await_markers(self) -> None:
        self.admin.await_markers()


class Users:
    """Gives each user a view of a pair, which shares its identifiers and its mismatches."""

    def __init__(self, pair: Pair, ports: list[int]) -> None:
        self.pair, self.ports = pair, ports
        self.sides: dict[str, tuple[Endpoint, Endpoint]] = {}

    def __getitem__(self, user: str) -> Pair:
        if user not in self.sides:
            kafka, vltava = (UserEndpoint(*each, user) for each in zip(self.pair.sides, self.ports, strict=True))
            self.sides[user] = kafka, vltava
        view = copy.copy(self.pair)
        view.kafka, view.vltava = view.sides = self.sides[user]
        view.label = f"as {user}: {self.pair.label}"
        return view
