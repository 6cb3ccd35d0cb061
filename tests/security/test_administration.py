"""ACLs, SCRAM users and quotas: their commands, and their life in the metadata log."""

import json
import os
import pty
import select
import shlex
import signal
import subprocess
import termios

import pytest
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from harness.processes import REPLICATED, Cluster, binary, free_ports, wait_for

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS; User:root",
    "broker.session.timeout.ms": "20000",
}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """Has a second listener, `login_address`, that requires SCRAM."""
    settings = AUTHORIZER | {"allow.everyone.if.no.acl.found": "true"}
    cluster = Cluster(tmp_path_factory.mktemp("administration"), 1, **settings)
    (broker,) = cluster.brokers
    broker.login_address = f"127.0.0.1:{free_ports(1)[0]}"
    broker.settings["listeners"] += f",LOGIN://{broker.login_address}"
    broker.settings["listener.security.protocol.map"] += ",LOGIN:SASL_PLAINTEXT"
    broker.settings["sasl.enabled.mechanisms"] = "SCRAM-SHA-256,SCRAM-SHA-512"
    try:
        cluster.start()
        yield broker
    finally:
        cluster.destroy()


def arguments(broker, line):
    return [binary(), *shlex.split(line), "--bootstrap-server", broker.address, "--timeout", "60", "--output", "json"]


def run(broker, line, stdin=b"", code=0):
    """The rows of the output as tuples, or the error."""
    done = subprocess.run(arguments(broker, line), input=stdin, capture_output=True, timeout=90)
    assert done.returncode == code, done
    return done.stderr.decode() if code else [tuple(row.values()) for row in json.loads(done.stdout)]


def logs_in(broker, user, password, mechanism="SCRAM-SHA-256"):
    """Whether librdkafka can log in, which shows that the stored keys are those of the password."""
    errors = []
    client = AdminClient({
        "bootstrap.servers": broker.login_address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism,
        "sasl.username": user, "sasl.password": password, "error_cb": errors.append, "log_level": 0,
    })
    described = client.describe_cluster(request_timeout=60)

    def is_refused():
        client.poll(0)
        return any(error.name() == "_AUTHENTICATION" for error in errors)

    wait_for("the login's outcome", lambda: described.done() or is_refused(), 90)
    return described.done() and described.exception() is None


def state(broker):
    return [run(broker, f"{kind} list") for kind in ("acls", "users", "quotas")]


@pytest.mark.long
def test_state_survives_restarts_snapshots_and_a_lost_disk(tmp_path, nodes):
    cluster = Cluster(tmp_path, 3, **AUTHORIZER, **{"vltava.metadata.snapshot.interval.entries": "10"}, **REPLICATED)
    nodes += cluster.nodes
    first, second, third = cluster.start().brokers
    for name in ("kept", "gone"):
        run(first, f"acls allow {name} read --topic orders- --prefix --host 10.0.0.0/8")
        run(second, f"users set {name} --mechanism SCRAM-SHA-512 --iterations 5000", b"secret\n")
        run(third, f"quotas set --user {name} --default-client-id request_percentage=12.5")
    wait_for("both of each kind", lambda: all(len(rows) == 2 for rows in state(first)))
    for line in ("acls delete --principal gone", "users delete gone", "quotas unset --user gone --default-client-id"):
        run(first, line)
    expected = [
        [("User:kept", "ALLOW", "READ", "TOPIC", "PREFIXED", "orders-", "10.0.0.0/8")],
        [("kept", "SCRAM-SHA-512", 5000)],
        [("kept", "<default>", "request_percentage", 12.5)],
    ]

    def restart(wiped=None):
        for node in cluster.nodes:
            node.kill()
        if wiped:
            wiped.wipe()
        cluster.start(180)
        assert [state(node) for node in cluster.nodes] == [expected] * 3

    def snapshots(node):
        return set(node.data.glob("__cluster_metadata-0/*.checkpoint"))

    wait_for("the deletions", lambda: state(second) == state(third) == expected)
    restart()
    before = {node.node_id: snapshots(node) for node in cluster.nodes}
    for number in range(30):
        subprocess.run(arguments(first, f"configs set broker 1 message.max.bytes={54321 + number}"), check=True)
    wait_for("new snapshots", lambda: all(snapshots(node) - before[node.node_id] for node in cluster.nodes))
    restart(wiped=third)
    assert not any(b"secret" in file.read_bytes() for file in first.data.glob("__cluster_metadata-0/*"))

    # The answering broker shows a change at once, also if it is not the controller.
    follower = cluster.others(cluster.broker(cluster.controller()))[0]
    for number in range(1, 11):
        run(follower, f"quotas set --client-id app producer_byte_rate={number}")
        assert (None, "app", "producer_byte_rate", number) in run(follower, "quotas list")


def test_librdkafka_administers_acls(broker):
    admin = AdminClient({"bootstrap.servers": broker.address})
    entry = ("User:rd", "*", AclOperation.WRITE, AclPermissionType.DENY)
    acls = [AclBinding(ResourceType.TOPIC, name, kind, *entry)
            for name, kind in (("rd", ResourcePatternType.PREFIXED), ("rd-1", ResourcePatternType.LITERAL))]
    assert [future.result(60) for future in admin.create_acls(acls).values()] == [None, None]
    applying = AclBindingFilter(ResourceType.TOPIC, "rd-1", ResourcePatternType.MATCH, *entry)
    assert sorted(admin.describe_acls(applying).result(60)) == sorted(acls)
    assert sorted(admin.delete_acls([applying])[applying].result(60)) == sorted(acls)
    assert admin.describe_acls(applying).result(60) == []


@pytest.mark.long
def test_requests_beyond_the_limits_are_refused_whole(broker):
    admin = AdminClient({"bootstrap.servers": broker.address})
    fields = (ResourcePatternType.LITERAL, "User:many", "*", AclOperation.READ, AclPermissionType.ALLOW)
    acls = [AclBinding(ResourceType.GROUP, f"many-{number}", *fields) for number in range(10_001)]
    assert all("at most 10000" in str(future.exception(90)) for future in admin.create_acls(acls).values())
    assert run(broker, "acls list --principal many") == []
    assert not any(future.exception(90) for future in admin.create_acls(acls[1:]).values())
    assert len(run(broker, "acls delete --principal many")) == 10_000


def test_a_password_works_until_it_is_changed_or_deleted(broker):
    run(broker, "users create alice", "pässword one\n".encode())
    assert logs_in(broker, "alice", "pässword one") and logs_in(broker, "alice", "pässword one", "SCRAM-SHA-512")
    run(broker, "users set alice", b"two")
    assert logs_in(broker, "alice", "two") and not logs_in(broker, "alice", "pässword one", "SCRAM-SHA-512")
    assert len(run(broker, "users delete alice")) == 2
    assert not logs_in(broker, "alice", "two")
    assert "has no SCRAM credential" in run(broker, "users delete alice", code=1)


def test_create_replaces_no_password(broker):
    run(broker, "users create taken --mechanism SCRAM-SHA-256", b"first")
    for option in ("", "--mechanism SCRAM-SHA-512", "--dry-run"):
        assert "already exists" in run(broker, f"users create taken {option}", b"second", 1)
    assert not logs_in(broker, "taken", "second", "SCRAM-SHA-512")
    assert [row[2] for row in run(broker, "users create taken", b"first")] == ["unchanged", "set"]
    assert logs_in(broker, "taken", "first") and logs_in(broker, "taken", "first", "SCRAM-SHA-512")


def test_password_files_as_editors_save_them(broker, tmp_path):
    file = tmp_path / "password"
    for number, (encoding, end) in enumerate((("utf-8", ""), ("utf-8-sig", "\r\n\r\n"), ("utf-16", "\r\n"))):
        file.write_bytes(f"sécret{number}{end}".encode(encoding))
        run(broker, f"users set filed --password-file {file}")
        assert logs_in(broker, "filed", f"sécret{number}")
    for content, cause in ((b"\n", "empty"), (b"secret \n", "white space"), (b"secret\nmore", "only line"),
                           (b"secret\xe9", "UTF-8"), (b"secret" * 1000, "larger")):
        file.write_bytes(content)
        for option in (f"--password-file {file}", ""):
            error = run(broker, f"users set no {option}", content, code=1)
            assert cause in error and "secret" not in error
    assert "between 4096 and 16384" in run(broker, "users set no --iterations 4000000000", b"secret", 1)


@pytest.mark.parametrize(("answers", "code"), [(["typed", "typed"], 0), (["typed", "other"], 1), ([None], 1)])
def test_the_prompt_hides_the_password_and_restores_the_terminal(broker, answers, code):
    """None is Ctrl-C."""
    master, terminal = pty.openpty()
    line = arguments(broker, "users set prompted")
    process = subprocess.Popen(line, stdin=terminal, stdout=terminal, stderr=terminal)
    shown = bytearray()

    def prompts():
        while select.select([master], [], [], 0)[0]:
            shown.extend(os.read(master, 4096))
        return shown.lower().count(b"password: ")

    try:
        for number, answer in enumerate(answers):
            wait_for("the prompt", lambda number=number: prompts() > number)
            if answer is None:
                process.send_signal(signal.SIGINT)
            else:
                os.write(master, answer.encode() + b"\n")
        assert process.wait(90) == code
        assert prompts() and b"typed" not in shown
        assert termios.tcgetattr(terminal)[3] & termios.ECHO
    finally:
        process.kill()
        os.close(master)
        os.close(terminal)
    assert code or logs_in(broker, "prompted", "typed")


@pytest.mark.parametrize(("question", "decision", "reason"), [
    ("bob describe --topic pay-eu", "allowed", "ALLOW WRITE on TOPIC:PREFIXED:pay- for User:bob"),
    ("bob write --topic pay-us", "allowed", "ALLOW WRITE"),
    ("bob write --topic pay-us --host 10.1.2.3", "denied", "DENY ALL on TOPIC:LITERAL:pay-us for User:*"),
    ("eve read --topic pay-eu", "denied", "none of the resource's ACLs"),
    ("eve read --group open", "allowed", "allow.everyone.if.no.acl.found is true"),
    ("root write --topic pay-us --host 10.1.2.3", "allowed", "super.users"),
])
def test_explain_names_the_deciding_rule(broker, question, decision, reason):
    run(broker, "acls allow bob write --topic pay- --prefix")
    run(broker, "acls deny * all --topic pay-us --host 10.0.0.0/8")
    ((*_, verdict, explanation),) = run(broker, f"acls explain {question}")
    assert verdict == decision and reason in explanation


def test_acls_are_deleted_exactly(broker):
    run(broker, "acls allow carol read,describe --topic c --group c")
    run(broker, "acls allow carol read --topic c --prefix")
    assert len(run(broker, "acls list --topic c")) == 3
    assert len(run(broker, "acls delete --principal carol --dry-run")) == 5
    assert [row[2:5] for row in run(broker, "acls delete --topic c --operation read")] == [("READ", "TOPIC", "LITERAL")]
    assert len(run(broker, "acls delete --principal carol")) == 4


@pytest.mark.parametrize(("line", "code", "cause"), [
    ("acls delete", 1, "name a --principal or a resource"),
    ("acls delete --topic none", 1, "no ACL matches"),
    ("acls allow a read", 1, "name a resource"),
    ("acls allow a write --group g", 1, "only supports operations"),
    ("acls allow a read --topic orders*", 1, "use --prefix"),
    ("acls deny a read --topic t --host example.com", 2, "IP address"),
    (f"acls allow a read --group {'g' * 1025}", 1, "longer than 1024 bytes"),
    ("quotas set producer_byte_rate=1", 2, "--user"),
    ("quotas set --user a controller_mutation_rate=0", 1, "greater than 0"),
    ("quotas set --user a request_percentage=NaN", 1, "finite"),
    ("quotas set --user a consumer_byte_rate=1 producer_byte_rate=0.5", 1, "fractional"),
    ("quotas unset --user a", 1, "no quotas"),
], ids=lambda value: str(value)[:40])
def test_mistakes_are_named_and_change_nothing(broker, line, code, cause):
    before = state(broker)
    assert cause in run(broker, line, code=code)
    assert state(broker) == before


def test_changes_are_audited(broker):
    for line in ("acls allow audited read --topic t", "acls delete --principal audited", "users set audited",
                 "users delete audited", "quotas set --user audited producer_byte_rate=7000000"):
        run(broker, line, b"unlogged")
    events = [
        "create ACL ALLOW READ on TOPIC:LITERAL:t for User:audited", "delete ACL ALLOW READ on TOPIC:LITERAL:t",
        "set the SCRAM-SHA-256 credential of user audited", "delete the SCRAM-SHA-512 credential of user audited",
        "set producer_byte_rate=7000000 for user audited",
    ]
    wait_for("the audit events", lambda: all(event in broker.log_text() for event in events))
    assert "unlogged" not in broker.log_text()
