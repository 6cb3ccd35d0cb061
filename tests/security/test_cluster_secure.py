"""`vltava cluster --secure` as a user types it."""

import os
import socket
import stat
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.kafka import QUICK_START_JVM
from harness.processes import binary, free_ports, wait_for

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "VLTAVA_"))}
ENVIRONMENT["VLTAVA_PROFILE"] = ""


def consecutive_free_ports(count):
    def attempt():
        (first,) = free_ports(1)
        for port in range(first, first + count):
            socket.create_server(("127.0.0.1", port)).close()
        return first

    return wait_for("free ports", attempt)


@contextmanager
def secure_cluster(directory):
    """Yields the bootstrap addresses."""
    command = [binary(), "cluster", "--secure", "--base-port", str(consecutive_free_ports(9)), "--start-timeout", "120",
               "--override", "broker.session.timeout.ms=30000"]
    with subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as process:
        try:
            name, _, bootstrap = process.stdout.readline().strip().partition("=")
            assert name == "bootstrap.servers"
            yield bootstrap
        finally:
            process.terminate()


def run(directory, line, stdin="", code=0):
    done = subprocess.run([binary(), *line.split()], cwd=directory, env=ENVIRONMENT, input=stdin, capture_output=True,
                          text=True, timeout=120)
    assert done.returncode == code, done
    return done.stderr if code else done.stdout


@pytest.mark.long
def test_a_secure_cluster_admits_its_admin_only_and_keeps_its_secrets_over_a_restart(tmp_path):
    # Java reads the path in the properties file as Latin-1.
    home = tmp_path / "Žofie's files"
    home.mkdir()
    data = home / "vltava-cluster"
    properties = data / "client.properties"
    with secure_cluster(home) as bootstrap:
        run(home, "topics create orders --timeout 60")
        run(home, "produce orders first --timeout 60")
        assert run(home, "health --data-dir vltava-cluster").count("live") == 3
        assert "the listener uses TLS" in run(tmp_path, f"topics list -b {bootstrap}", code=1)

        class_path = Path(os.environ["TOOLS_CLASS_PATH"]).read_text().strip()
        java = ["java", *QUICK_START_JVM, "-cp", class_path,
                "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", bootstrap, "--command-config", properties]
        utf8 = ENVIRONMENT | {"LC_ALL": "C.UTF-8"}
        assert "orders" in subprocess.check_output([*java, "--list"], env=utf8, text=True, timeout=180)

        password = (data / "secrets/admin.password").read_text().strip()
        run(home, "users set bob --timeout 60", "bobs-password\n")
        as_bob = properties.read_text().replace('"admin"', '"bob"').replace(password, "bobs-password")
        (home / "bob.properties").write_text(as_bob)
        wait_for("bob to log in and be denied", lambda: "AUTHORIZATION_FAILED" in run(
            home, "produce orders second --command-config bob.properties", code=1))

        secrets = {file: file.read_bytes() for file in (data / "secrets").iterdir()}
        for file in [data, data / "secrets", *secrets, properties, data / "broker-1/server.properties"]:
            assert stat.S_IMODE(file.stat().st_mode) & 0o077 == 0, file
        assert all(password not in log.read_text() for log in (data / "logs").iterdir())

    assert "started with --secure" in run(home, f"cluster --base-port {consecutive_free_ports(9)}", code=1)
    with secure_cluster(home):
        assert {file: file.read_bytes() for file in secrets} == secrets
        assert "first" in run(home, "consume orders --max 1 --timeout 60")
