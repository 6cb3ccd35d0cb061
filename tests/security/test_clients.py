"""Third-party clients over TLS, with each SASL mechanism and with a client certificate.

Each program reads a list of logins as JSON. For each, it writes the login's name to a topic and prints what it reads
back. CLIENTS names the directory in which `cargo xtask` installed the clients. OLD_CLIENTS selects their old versions.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness.every_login import MECHANISMS
from harness.kafka import QUICK_START_JVM
from harness.processes import binary
from harness.secure import password

PROGRAMS = Path(__file__).parent / "clients"
INSTALLED = Path(os.environ.get("CLIENTS", Path(__file__).parents[2] / "target/clients"))
CURRENT = ["java", "librdkafka", "kafka-python", "franz-go", "kafkajs"]
#: librdkafka before 2.6.1 repeats its SCRAM nonce, and kafka-python 2.0.2 uses version 0 of the SASL handshake.
OLD = ["confluent-kafka-2.5.3", "kafka-python-2.0.2"]


def command(client, every_login):
    if client == "java":
        allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={every_login.token_file.as_uri()}"
        class_path = Path(os.environ["TOOLS_CLASS_PATH"]).read_text().strip()
        return ["java", *QUICK_START_JVM, allowed, "-cp", class_path,
                PROGRAMS / "RoundTrip.java"]
    if client == "franz-go":
        return ["go", "-C", Path(__file__).parents[1] / "clients/go", "run", "./secure"]
    if client == "kafkajs":
        return ["env", f"NODE_PATH={INSTALLED / 'kafkajs/node_modules'}", "node", PROGRAMS / "round_trip.cjs"]
    python = sys.executable if client == "librdkafka" else INSTALLED / client / "bin/python"
    return [python, PROGRAMS / "round_trip.py", "kafka-python" if client.startswith("kafka-python") else "librdkafka"]


@pytest.mark.long(except_ids=["java", "librdkafka"])
@pytest.mark.parametrize("client", OLD if "OLD_CLIENTS" in os.environ else CURRENT)
@pytest.mark.timeout(900)
def test_a_client_produces_and_consumes_with_every_login(every_login, authority, tmp_path, client):
    admin = every_login.access("admin").write(tmp_path / "admin.properties")
    subprocess.run([binary(), "kafka-topics", "--create", "--topic", client, "--command-config", admin,
                    "--bootstrap-server", every_login.bootstrap], check=True, timeout=120)
    alice = authority.issue("alice")
    logins = [
        {
            "name": mechanism or "certificate", "mechanism": mechanism, "topic": client,
            "address": every_login.bootstrap if mechanism else every_login.mutual,
            "user": "alice", "password": password("alice"), "token": every_login.token_file.read_text(),
            "authority": str(authority.certificate), "certificate": str(alice.certificate), "key": str(alice.key),
            "properties": every_login.properties(mechanism),
        }
        for mechanism in (*MECHANISMS, None)
    ]
    done = subprocess.run(command(client, every_login), input=json.dumps(logins), capture_output=True, text=True,
                          timeout=600)
    assert (done.returncode, done.stdout.split()) == (0, [login["name"] for login in logins]), done.stderr
