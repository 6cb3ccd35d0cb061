"""A Kafka client that connects to a controller listener gets an error that says what to do, instead of a timeout."""

import subprocess
from pathlib import Path

import pytest

from harness import sasl, wire
from harness.kafka import java_command
from harness.secure import listener_port

ADVICE = "bootstrap.servers"
LOGIN = (
    "security.protocol=SASL_PLAINTEXT|sasl.mechanism=PLAIN|"
    f'sasl.jaas.config={sasl.MODULES}.plain.PlainLoginModule required username="alice" password="secret";'
)


@pytest.mark.long
def test_the_java_admin_client_is_sent_to_the_brokers(make_cluster):
    broker = make_cluster(1).broker(1)
    controller = f"127.0.0.1:{listener_port(broker, 'CONTROLLER')}"
    cases = {
        f"bootstrap.controllers={controller}": ("UnsupportedEndpointTypeException", ADVICE),
        f"bootstrap.controllers={controller}|{LOGIN}": ("SaslAuthenticationException", ADVICE),
        f"bootstrap.controllers={broker.address}": ("MismatchedEndpointTypeException", ADVICE),
        f"bootstrap.servers={controller}": ("UnsupportedVersionException", "METADATA"),
        f"bootstrap.servers={broker.address}": ("30",),
    }
    command = java_command(str(Path(__file__).with_name("DescribeThrough.java")), *cases)
    lines = subprocess.run(command, capture_output=True, text=True, check=True, timeout=400).stdout.splitlines()
    for line, parts in zip(lines, cases.values(), strict=True):
        assert all(part in line for part in parts), line


def test_nothing_else_is_served(make_cluster):
    port = listener_port(make_cluster(1).broker(1), "CONTROLLER")
    with wire.Connection(port, 60) as connection:
        assert set(wire.api_versions(connection)) == {17, 18, 36, 60}
        assert not sasl.is_served(connection)
    with wire.Connection(port, 60) as connection:
        wire.api_versions(connection)
        connection.socket.sendall((1 << 30).to_bytes(4, "big"))
        assert sasl.is_closed(connection)
