"""What an import would lock out: clients whose logins Vltava lacks, and a node that runs as another user."""

import fcntl
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness.processes import binary, running
from harness.sasl import MODULES, add_listener
from harness.takeover import IMPORT, checksums, import_kafka
from upgrade import archives, fixture

PREFIX = "listener.name.secure."
PLAIN = f'{MODULES}.plain.PlainLoginModule required user_ann="hunter2" user_bob="hunter3";'
KAFKA_USER, VLTAVA_USER = 1001, 1000

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="runs commands as other users")


@pytest.fixture
def on_kafka():
    """A node with the directory of a stopped Kafka 4.4, at a path that every user can reach."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o755)
        archives.unpack("8ce3c53-import", directory)
        cluster = fixture.single_broker(directory)
        cluster.broker(1).settings |= IMPORT
        import_kafka(cluster.broker(1), "--revert")
        yield cluster


@pytest.fixture
def node(on_kafka):
    """It has a listener with PLAIN."""
    node = on_kafka.broker(1)
    add_listener(node, "SECURE")
    node.settings |= {"sasl.enabled.mechanisms": "PLAIN", f"{PREFIX}plain.sasl.jaas.config": PLAIN}
    return node


def variables(settings):
    return {"KAFKA_" + name.upper().replace("-", "___").replace(".", "_"): value for name, value in settings.items()}


def run(words, environment, code, stdin="", user=None, group=VLTAVA_USER, program=None):
    as_user = {"user": user, "group": group, "extra_groups": []} if user else {}
    done = subprocess.run([program or binary(), *words], input=stdin, env=environment, text=True, timeout=60,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False, **as_user)  # fmt: skip
    assert done.returncode == code, done.stdout
    assert "hunter" not in done.stdout
    return done.stdout


def check(node, kafka, environment, code, **options):
    """Runs the check while Kafka's lock is held. `kafka` is what its file has besides the node's settings."""
    properties = "".join(f"{name}={value}\n" for name, value in (node.settings | kafka).items())
    with (node.data / ".lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        return run(["import-kafka", "--check"], environment, code, properties, **options)


def advice(said):
    """The variables that each line tells the operator to set."""
    found = (re.findall(r"set (KAFKA_\w+)=(\S*?)(?:, |\.$)", line) for line in said.splitlines())
    return [dict(assignments) for assignments in found if assignments]


def test_a_node_that_loses_no_login_is_ready(node):
    said = check(node, {}, variables(node.settings), 0)
    assert "ready for the switch" in said and "Stops working" not in said and "KIP-896" not in said


@pytest.mark.parametrize("name", ["sasl.enabled.mechanisms", f"{PREFIX}sasl.enabled.mechanisms"])
def test_kerberos_is_refused_until_the_operator_gives_it_up(on_kafka, node, name):
    lost = "Stops working: clients that log in to listener SECURE with GSSAPI (Kerberos)"
    node.settings[name] = "GSSAPI,PLAIN"
    said = import_kafka(node, "--dry-run")
    assert lost in said and "Switch only when" in said
    environment = variables(node.settings)
    said = check(node, {}, environment, 1)
    assert lost in said
    for assignments in advice(said):
        environment |= assignments
    said = check(node, {}, environment, 0)
    assert lost in said and "ready for the switch" not in said and "=GSSAPI" not in said
    node.settings[name] = "PLAIN"
    with running(on_kafka):
        assert on_kafka.live_brokers(node)


@pytest.mark.long
@pytest.mark.parametrize(("kafka", "expected"), [
    ({"sasl.enabled.mechanisms": "GSSAPI"}, "with GSSAPI"),
    ({"sasl.enabled.mechanisms": "PLAIN,AWS_MSK_IAM"}, "with AWS_MSK_IAM, which Vltava lacks"),
    ({"sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512"}, "with SCRAM-SHA-512, because"),
    ({f"{PREFIX}plain.sasl.server.callback.handler.class": "com.example.Ldap"}, "com.example.Ldap"),
    ({f"{PREFIX}plain.sasl.login.callback.handler.class": "com.example.Vault"}, "com.example.Vault"),
    ({f"{PREFIX}plain.sasl.jaas.config": 'com.example.LdapModule required key="hunter2";'}, "com.example.LdapModule"),
    ({f"{PREFIX}plain.sasl.jaas.config": PLAIN.replace("hunter3", 'hunter4" user_eve="hunter5')}, "users bob, eve of"),
    ({"principal.builder.class": "com.example.Groups"}, "com.example.Groups"),
    ({"ssl.engine.factory.class": "com.example.Hsm"}, "com.example.Hsm"),
])  # fmt: skip
def test_a_lost_login_is_named_and_no_advice_stops_the_start(node, kafka, expected):
    environment = variables(node.settings)
    said = check(node, kafka, environment, 0)
    assert re.search(f"^Stops working: .*{expected}", said, re.MULTILINE) and "ready for the switch" not in said
    for assignments in advice(said):
        run(["serve", "--check"], environment | assignments, 0)


def test_every_lost_login_is_named_although_the_settings_are_refused(node):
    node.settings |= {"sasl.enabled.mechanisms": "GSSAPI,PLAIN", "principal.builder.class": "com.example.Groups"}
    said = check(node, {}, variables(node.settings), 1)
    assert "with GSSAPI" in said and "com.example.Groups" in said


def test_another_authorizer_can_be_replaced_with_the_built_in_one(node):
    kafka, environment = {"authorizer.class.name": "com.example.Ranger"}, variables(node.settings)
    for assignments in advice(check(node, kafka, environment, 1)):
        environment |= assignments
    assert "cannot load the authorizer com.example.Ranger" in check(node, kafka, environment, 0)


def test_advice_names_the_settings_that_work_only_together(node):
    kafka = {"group.consumer.session.timeout.ms": "90000", "group.consumer.max.session.timeout.ms": "90000",
             "ssl.endpoint.identification.algorithm": ""}  # fmt: skip
    environment = variables(node.settings)
    pieces = advice(check(node, kafka, environment, 0))
    assert {"KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM": ""} in pieces
    assert {"KAFKA_BROKER_HEARTBEAT_INTERVAL_MS": "2000", "KAFKA_BROKER_SESSION_TIMEOUT_MS": "9000"} in pieces
    for assignments in [*pieces, {name: value for piece in pieces for name, value in piece.items()}]:
        run(["serve", "--check"], environment | assignments, 0)


def give(path, user):
    subprocess.run(["chown", "-R", f"{user}:0", path], check=True)


@pytest.fixture
def program(on_kafka):
    """A binary that every user can run."""
    return shutil.copy(binary(), on_kafka.broker(1).data.parent / "program")


@needs_root
@pytest.mark.parametrize(("foreign", "mode"), [
    (".", 0o755), (".", 0o700), ("orders-0", 0o755), ("orders-0/*.log", 0o644),
])  # fmt: skip
def test_files_of_another_user_are_refused_with_the_owner_and_a_remedy(on_kafka, program, foreign, mode):
    node = on_kafka.broker(1)
    (node.data / ".lock").touch()
    give(node.data, VLTAVA_USER)
    path = node.data if foreign == "." else max(node.data.glob(foreign))
    give(path, KAFKA_USER)
    path.chmod(mode)
    before, environment = checksums(on_kafka), variables(node.settings)
    options = {"user": VLTAVA_USER, "program": program}
    commands = [["import-kafka", "--dry-run"], ["serve"]]
    for said in [check(node, {}, environment, 1, **options), *(run(it, environment, 1, **options) for it in commands)]:
        assert f"{path} belongs to user {KAFKA_USER}, and denies access to Vltava's user {VLTAVA_USER}" in said
        assert ('`user: "1001:0"`' in said) == (foreign == ".")
    assert checksums(on_kafka) == before
    subprocess.run(re.search("`(chown .*?)`", said)[1].split(), check=True)
    # Only root may read it.
    (node.data / "lost+found").mkdir(0o700)
    run(["import-kafka", "--dry-run"], environment, 0, **options)


@needs_root
def test_an_imported_directory_of_another_user_is_refused_in_the_same_way(on_kafka, program):
    node = on_kafka.broker(1)
    with running(on_kafka):
        give(node.data, KAFKA_USER)
    for words in [["serve"], ["import-kafka", "--revert"], ["import-kafka", "--finalize"]]:
        assert "belongs to user 1001" in run(words, variables(node.settings), 1, user=VLTAVA_USER, program=program)


@needs_root
def test_the_remedy_names_the_user_of_the_data_although_root_owns_the_directory(on_kafka, program):
    """As in Bitnami's image."""
    node = on_kafka.broker(1)
    give(node.data, KAFKA_USER)
    os.chown(node.data, 0, 0)
    node.data.chmod(0o775)
    words, environment = ["import-kafka", "--dry-run"], variables(node.settings)
    said = run(words, environment, 1, user=VLTAVA_USER, program=program)
    assert "belongs to user 1001" in said and '`user: "1001:0"`' in said
    run(words, environment, 0, user=KAFKA_USER, group=0, program=program)


@needs_root
def test_a_start_names_the_owner_of_files_that_root_has_left(on_kafka, program):
    node = on_kafka.broker(1)
    with running(on_kafka):
        pass
    give(node.data, VLTAVA_USER)
    give(node.data / "__cluster_metadata-0", 0)
    said = run(["serve"], variables(node.settings), 1, user=VLTAVA_USER, program=program)
    assert "belongs to user 0" in said and "`chown -R 1000:1000" in said
