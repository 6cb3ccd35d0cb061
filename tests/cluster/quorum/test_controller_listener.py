"""Admin clients describe the cluster on a controller listener (`bootstrap.controllers`), also without a broker."""

import subprocess
from pathlib import Path

import pytest

from harness import certificates, sasl, wire
from harness.commands import run_vltava
from harness.kafka import KafkaCluster, java_command
from harness.processes import Cluster
from harness.secure import AUTHORIZER, listener_port

PLAIN = f"{sasl.MODULES}.plain.PlainLoginModule required"
SECURED = {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.controller.plain.sasl.jaas.config":
        f'{PLAIN} username="node" password="secret" user_node="secret" user_alice="secret";',
    "authorizer.class.name": AUTHORIZER,
    "super.users": "User:node;User:ANONYMOUS",
}  # fmt: skip


def login(user, password="secret"):
    jaas = f'{PLAIN} username="{user}" password="{password}";'
    return f"security.protocol=SASL_PLAINTEXT|sasl.mechanism=PLAIN|sasl.jaas.config={jaas}"


def address(node):
    return f"127.0.0.1:{listener_port(node, 'CONTROLLER')}"


@pytest.mark.long
@pytest.mark.parametrize("kind", [Cluster, KafkaCluster])
def test_the_java_admin_client_is_served_under_the_listeners_security(new_cluster, kind):
    cluster = new_cluster(1, kind, separate_controller=True)
    (broker,), (controller,) = cluster.brokers, cluster.controllers
    for node in cluster.nodes:
        node.settings |= SECURED
    cluster.start()

    def check(cases):
        command = java_command(str(Path(__file__).with_name("DescribeThrough.java")), *cases)
        lines = subprocess.run(command, capture_output=True, text=True, check=True, timeout=400).stdout.splitlines()
        for line, expected in zip(lines, cases.values(), strict=True):
            assert expected in line

    controllers = f"bootstrap.controllers={address(controller)}"
    nodes = f"[{address(controller)} (id: {controller.node_id} "
    check({
        f"{controllers}|{login('alice')}": "ClusterAuthorizationException",
        f"{controllers}|{login('node', 'wrong')}": "SaslAuthenticationException",
        f"bootstrap.controllers={broker.address}": "MismatchedEndpointTypeException",
        f"bootstrap.servers={address(controller)}|{login('node')}": "UnsupportedVersionException",
    })  # fmt: skip
    run_vltava("acls", "allow", "alice", "alter", "--cluster", "-b", broker.address)
    broker.stop()
    check({f"{controllers}|{login(user)}": nodes for user in ["node", "alice"]})


def test_our_tools_describe_a_quorum_without_brokers(new_cluster):
    cluster = new_cluster(1, separate_controller=True).start()
    cluster.brokers[0].stop()
    (controller,) = cluster.controllers
    option = f"--bootstrap-controller {address(controller)}"
    for line, expected in {
        f"kafka-metadata-quorum {option} describe --status": f"LeaderId:               {controller.node_id}",
        f"kafka-features {option} describe": "Feature: metadata.version",
        f"kafka-cluster cluster-id {option}": "Cluster ID: ",
        f"kafka-cluster list-endpoints {option}": address(controller).replace(":", " "),
    }.items():
        assert expected in run_vltava(*line.split()).stdout
    assert "Use --bootstrap-server" in run_vltava(*f"kafka-cluster unregister -i 1 {option}".split(), code=1).stderr


def test_a_listener_with_tls_serves_only_the_certificates_that_it_allows(new_cluster, tmp_path):
    authority = certificates.shared()
    cluster = new_cluster(1, separate_controller=True)
    for node in cluster.nodes:
        node.settings |= authority.settings() | authority.issue("node").settings() | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL", "ssl.client.auth": "required",
            "authorizer.class.name": AUTHORIZER, "super.users": "User:CN=node;User:CN=admin;User:ANONYMOUS",
        }  # fmt: skip
    (controller,) = cluster.start().controllers

    def describe(user):
        settings = {"security.protocol": "SSL"} | authority.settings() | authority.issue(user).settings()
        (tmp_path / user).write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        options = ["--bootstrap-controller", address(controller), "--command-config", tmp_path / user]
        done = run_vltava("kafka-metadata-quorum", *options, "describe", "--status", code=None)
        return done.stdout + done.stderr

    assert f"LeaderId:               {controller.node_id}" in describe("admin")
    assert "authorization failed" in describe("alice").lower()


def test_nothing_else_is_served(make_cluster):
    port = listener_port(make_cluster(1).broker(1), "CONTROLLER")
    with wire.Connection(port, 60) as connection:
        assert set(wire.api_versions(connection)) == {17, 18, 36, 55, 60}
        assert not sasl.is_served(connection)
    with wire.Connection(port, 60) as connection:
        wire.api_versions(connection)
        connection.socket.sendall((1 << 30).to_bytes(4, "big"))
        assert sasl.is_closed(connection)
