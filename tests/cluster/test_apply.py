"""`vltava apply`, `vltava export`, and the same file at the start of a cluster or a container."""

import json
import os
import subprocess

import pytest

from harness import wire
from harness.commands import vltava
from harness.processes import Cluster, binary, running, wait_for
from harness.topics import produce

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
DRIFT = 3
INCREMENTAL_ALTER_CONFIGS, PASSWORDS_TAG = 44, 0x5650

EVERYTHING = """\
topics:
  - name: 010
    partitions: 2
    config: {retention.ms: 0900000000, preallocate: FALSE, cleanup.policy: "delete, compact"}
  - name: no
configs:
  cluster: {log.retention.ms: 999000000}
  brokers: {1: {message.max.bytes: 2000000, plugin.secret: {env: SECRET}}}
  groups: {"a: b": {consumer.session.timeout.ms: 50000}}
users:
  - {name: alice, password: {file: password}}
acls:
  - {principal: alice, operations: [read, describe-configs], topic: "0", prefix: true}
  - {principal: "*", permission: deny, operations: alter, cluster: true, host: 10.0.0.1}
quotas:
  - {user: alice, clientId: <default>, limits: {producer_byte_rate: 1e6, request_percentage: 12.5}}
schemas:
  - subject: z-id
    schema: '{"type": "fixed", "name": "Id", "size": 4}'
  - subject: a-value
    compatibility: FULL
    schema: '{"type": "record", "name": "A", "fields": [{"name": "id", "type": "Id"}]}'
    references: [{name: Id, subject: z-id, version: 1}]
"""


class Tool:
    """The command line, with a directory for files."""

    def __init__(self, directory, *connection):
        self.directory, self.connection = directory, connection

    def run(self, *arguments, code=0) -> subprocess.CompletedProcess:
        done = subprocess.run([binary(), *arguments, "--timeout=60", *self.connection], cwd=self.directory, text=True,
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=600,
                              env=os.environ | {"SECRET": "hunter2"})
        assert done.returncode == code, done.stdout + done.stderr
        assert "hunter2" not in done.stdout + done.stderr
        return done

    def apply(self, text, *flags, code=0, encoding="utf-8") -> subprocess.CompletedProcess:
        (self.directory / "f.yaml").write_text(text, encoding=encoding)
        return self.run("apply", "-f", "f.yaml", *flags, code=code)

    def topics(self) -> dict[str, dict]:
        return {row["topic"]: row for row in json.loads(self.run("topics", "list", "-o", "json").stdout)}


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("apply"), 1, **AUTHORIZER, super_users="User:ANONYMOUS")) as cluster:
        yield cluster


@pytest.fixture
def tool(single, tmp_path) -> Tool:
    return Tool(tmp_path, "-b", single.bootstrap)


@pytest.fixture
def start_cluster(tmp_path):
    """Runs `vltava cluster --apply` in `tmp_path`."""
    processes = []

    def start(text, *flags) -> subprocess.Popen:
        (tmp_path / "password").write_text("hunter2\n")
        (tmp_path / "start.yaml").write_text(text)
        with (tmp_path / "stderr").open("ab") as errors:
            processes.append(subprocess.Popen(
                [binary(), "cluster", "--temporary", "--brokers=1", "-o", "json", "--apply", "start.yaml", *flags],
                cwd=tmp_path, stdout=subprocess.PIPE, stderr=errors, text=True, env=os.environ | {"SECRET": "hunter2"}))
        return processes[-1]

    yield start
    for process in processes:
        process.terminate()
        process.wait(60)


def test_a_file_is_applied_once_and_drift_is_reported(tool):
    text = "topics:\r\n  - name: once\r\n    partitions: 2\r\n    config: {retention.ms: 900000000}\r\n"
    assert "topic once" in tool.apply(text, "--check", code=DRIFT, encoding="utf-16").stdout
    assert "add --yes" in tool.apply(text, code=1).stderr
    assert "once" not in tool.topics()
    tool.apply(text, "--yes", encoding="utf-8-sig")
    assert tool.apply(text).stdout == ""
    tool.run("configs", "set", "topic", "once", "segment.ms=9999999")
    assert "remove segment.ms" in tool.apply(text, "--check", code=DRIFT).stdout
    tool.apply(text.replace("2", "3"), "--yes")
    assert tool.topics()["once"]["partitions"] == 3

    # The broker's default is seven days.
    without_override = "topics: [{name: once, config: {}}]"
    assert "shortens retention.ms" in tool.apply(without_override, "--yes", code=1).stderr
    tool.apply(without_override, "--yes", "--allow-destructive")
    tool.apply("topics: [{name: once, config: {retention.ms: 604800000}}]", "--yes")


@pytest.mark.parametrize(("rest", "message"), [
    ("  - name: b\n    config:\n      retension.ms: 1\n", "f.yaml:5: cannot create topic b"),
    ("  - name: b\n    replicationFactor: 2\n", "f.yaml:3: cannot create topic b"),
    ("quotas:\n  - {user: a, limits: {producer_byte_rate: -1}}\n", "f.yaml:4: cannot change quota"),
    ("users:\n  - name: a\n    password: {env: NOT_SET}\n", "f.yaml:5: the variable"),
    ("users:\n\t- name: b\n", "f.yaml:4: invalid YAML"),
])
def test_a_bad_file_changes_nothing(tool, rest, message):
    text = "topics:\n  - name: innocent\n" + rest
    assert message in tool.apply(text, "--yes", code=1).stderr
    # A check needs no secret.
    tool.apply(text, "--check", code=DRIFT if "NOT_SET" in rest else 1)
    assert "innocent" not in tool.topics()


def test_another_password_is_a_destructive_change(single, tool, tmp_path):
    text, file = "users: [{name: billing, password: {file: password}}]", tmp_path / "password"
    file.write_text("production")
    tool.apply(text, "--yes")
    for flags in (["--check"], [], ["--yes", "--allow-destructive"]):
        done = tool.apply(text, *flags)
        assert (done.stdout, done.stderr) == ("", "no changes: the cluster matches\n")

    file.write_text("hunter2")
    assert "user billing" in tool.apply(text, "--check", code=DRIFT).stdout
    assert "replaces its SCRAM-SHA-512 password" in tool.apply(text, "--yes", code=1).stderr
    tool.apply(text, "--check", code=DRIFT)
    assert "applied 2 changes" in tool.apply(text, "--yes", "--allow-destructive").stderr
    tool.apply(text, "--check")
    assert "login failed" not in single.brokers[0].log_text()

    file.unlink()
    assert "billing is neither compared nor changed" in tool.apply(text, "--check").stderr
    tool.run("users", "delete", "billing")


def test_only_a_caller_who_may_replace_a_password_can_compare_it(make_cluster, tmp_path):
    cluster = make_cluster(1, **AUTHORIZER, allow_everyone_if_no_acl_found="true")
    tool = Tool(tmp_path, "-b", cluster.bootstrap)
    text = "users: [{name: shop, password: {env: SECRET}}]"
    tool.apply(text, "--yes")

    def answer():
        question = json.dumps({"user": "shop", "mechanism": 1, "fingerprint": []}).encode()
        tag = b"\1" + wire.uvarint(PASSWORDS_TAG) + wire.uvarint(len(question)) + question
        with cluster.brokers[0].connect() as connection:
            return connection.call(INCREMENTAL_ALTER_CONFIGS, 1, b"\1\0" + tag, flexible=True).data

    assert b"salt" in answer()
    vltava(cluster, "kafka-acls", "--add", "--allow-principal", "User:*", "--operation", "Describe", "--cluster")
    said = tool.apply(text, "--check").stderr
    assert "needs ALTER on the cluster" in said and "the cluster matches" not in said
    assert b"salt" not in answer() and b"needs Alter" in answer()


def test_a_broker_applies_the_file_of_its_variable(make_cluster, tmp_path, monkeypatch):
    # A new cluster has no records that a shorter retention could cost.
    (tmp_path / "start.yaml").write_text("topics: [{name: boxed}]\nconfigs: {cluster: {log.retention.hours: 48}}")
    monkeypatch.setenv("VLTAVA_APPLY", str(tmp_path / "start.yaml"))
    tool = Tool(tmp_path, "-b", make_cluster(1).bootstrap)
    wait_for("the topic", lambda: "boxed" in tool.topics(), timeout=90)


def test_a_start_keeps_a_password_that_differs_and_applies_the_rest(make_cluster, tmp_path, monkeypatch):
    cluster = make_cluster(1)
    tool = Tool(tmp_path, "-b", cluster.bootstrap)
    users = "users: [{name: shop, password: {env: SECRET}}]"
    tool.apply(users, "--yes")
    (tmp_path / "other").write_text("another password")
    (tmp_path / "start.yaml").write_text("topics: [{name: boxed}]\nusers: [{name: shop, password: {file: other}}]")
    monkeypatch.setenv("VLTAVA_APPLY", str(tmp_path / "start.yaml"))
    cluster.stop()
    (broker,) = cluster.start().brokers
    wait_for("the warning", lambda: "the password of shop differs and is kept" in broker.log_text(), timeout=90)
    assert "boxed" in tool.topics()
    tool.apply(users, "--check")


def test_an_old_strimzi_clusters_resources_are_applied(tool):
    text = """\
kind: List
items:
  - {kind: KafkaTopic, metadata: {name: offsets}, spec: {topicName: __transaction_state, partitions: 7}}
  - {kind: KafkaTopic, metadata: {name: old}, spec: {config: {message.format.version: 2.8-IV1, segment.ms: 7000000}}}
"""
    warnings = tool.apply(text, "--yes").stderr
    assert "f.yaml:3: this topic is internal" in warnings and "f.yaml:4: message.format.version is ignored" in warnings
    assert "old" in tool.topics()
    tool.apply(text, "--check")


def kafka_user(name, spec="", metadata=""):
    return f"---\nkind: KafkaUser\nmetadata: {{name: {name}, {metadata}}}\nspec: {{{spec}}}\n"


SCRAM, CERTIFICATE = "authentication: {type: scram-sha-512}", "authentication: {type: tls-external}"
RIGHTS = ("authorization: {type: simple, acls: [{resource: {type: topic, name: a}, operations: [Read]}]}, "
          "quotas: {producerByteRate: 1000}")


@pytest.mark.parametrize("later", [CERTIFICATE, pytest.param("", marks=pytest.mark.long)])
def test_a_strimzi_user_loses_what_its_resource_no_longer_has(tool, later):
    password = "users: [{name: contractor, password: {env: SECRET}}]\n"
    tool.apply(kafka_user("bystander", f"{CERTIFICATE}, {RIGHTS}"), "--yes")
    tool.apply(kafka_user("contractor", f"{CERTIFICATE}, {RIGHTS}"), "--yes")
    tool.apply(password + kafka_user("contractor", f"{SCRAM}, {RIGHTS}"), "--yes", "--allow-destructive")
    exported = tool.run("export").stdout
    assert exported.count("contractor") == 3 and "CN=contractor" not in exported

    bare = kafka_user("contractor", later)
    tool.apply(bare, "--check", code=DRIFT)
    assert "needs --allow-destructive" in tool.apply(bare, "--yes", code=1).stderr
    tool.apply(bare, "--yes", "--allow-destructive", "--prune")
    exported = tool.run("export").stdout
    assert "contractor" not in exported and exported.count("CN=bystander") == 2


def test_a_check_fails_only_if_no_flag_and_no_secret_would_help(tool):
    tool.apply("topics: [{name: checked, partitions: 2}]", "--yes")
    for text, code in [
        ("topics: [{name: checked, partitions: 1}]", 1),
        ("topics: [{name: checked, config: {cleanup.policy: Delete}}]", 1),
        ("topics: [{name: objednávky}]", 1),
        ("users: [{name: unknown, password: <hidden>}]", 1),
        ("topics: [{name: checked, config: {retention.ms: 1}}]", DRIFT),
        ("configs: {brokers: {1: {plugin.secret: {env: NOT_SET}}}}", DRIFT),
    ]:
        tool.apply(text, "--check", code=code)


@pytest.mark.long
def test_a_caller_who_may_only_read_sees_drift(make_cluster, tmp_path):
    cluster = make_cluster(1, **AUTHORIZER, allow_everyone_if_no_acl_found="true")
    tool = Tool(tmp_path, "-b", cluster.bootstrap)
    for resource in (["--topic", "*"], ["--cluster"]):
        vltava(cluster, "kafka-acls", "--add", "--allow-principal", "User:*", "--operation", "Describe", *resource)
    warnings = tool.apply("topics: [{name: a}]\n" + kafka_user("app", CERTIFICATE), "--check", code=DRIFT).stderr
    assert "were not validated" in warnings and "cannot list quotas" in warnings


def test_a_strimzi_user_without_its_password_is_no_match(tool):
    user = kafka_user("shop", SCRAM)
    assert "has no SCRAM-SHA-512 password" in tool.apply(user, "--yes").stderr
    assert "matches" not in tool.apply(user, "--check", code=DRIFT).stderr
    tool.apply("users: [{name: shop, password: {env: SECRET}}]\n" + user, "--yes")
    assert tool.apply(user, "--check").stderr == "no changes: the cluster matches\n"


def test_what_a_strimzi_resource_says_is_honored_or_named(tool):
    tool.apply(kafka_user("paused", f"{CERTIFICATE}, {RIGHTS}"), "--yes")
    text = "topics: [{name: never}]\nacls: []\nquotas: []\n" + kafka_user(
        "paused", metadata="labels: {strimzi.io/cluster: a}, annotations: {strimzi.io/pause-reconciliation: true}"
    ) + kafka_user("other", "authentication: {type: tls-external, validityDays: 5}",
                   "labels: {strimzi.io/cluster: b}, annotations: {strimzi.io/force-renew: true}")
    done = tool.apply(text, "--check", "--prune", code=DRIFT)
    assert "paused" not in done.stdout
    for named in ("left as it is", 'the clusters "a" and "b"', '"validityDays" is ignored', 'force-renew" is ignored'):
        assert named in done.stderr


def test_a_directory_is_read_as_kubectl_reads_it(tool, tmp_path):
    (tmp_path / "all" / "nested").mkdir(parents=True)
    assert "has no file" in tool.run("apply", "-f", "all", "--yes", code=1).stderr
    for index, name in enumerate(["a.yaml", "b.yml", "c.json", ".hidden.yaml", "notes.txt", "nested/d.yaml"]):
        (tmp_path / "all" / name).write_text(json.dumps({"kind": "KafkaTopic", "metadata": {"name": f"file-{index}"}}))
    assert "all/nested is not read" in tool.run("apply", "-f", "all", "--yes").stderr
    assert {name for name in tool.topics() if name.startswith("file-")} == {"file-0", "file-1", "file-2"}


@pytest.mark.long
def test_no_unit_shortens_retention_without_the_flag(make_cluster, tmp_path):
    tool = Tool(tmp_path, "-b", make_cluster(1, log_retention_ms=100 * 3_600_000).bootstrap)
    tool.apply("topics: [{name: t, config: {retention.ms: 7200000}}]", "--yes")
    for text in ("{cluster: {log.retention.hours: 99}}", "{brokers: {1: {log.retention.minutes: 5999}}}"):
        assert "shortens log.retention." in tool.apply(f"configs: {text}", "--yes", code=1).stderr
    # A dynamic default in hours takes precedence over the properties file's milliseconds.
    tool.apply("configs: {cluster: {log.retention.hours: 1}}", "--yes", "--allow-destructive")
    assert "shortens retention.ms" in tool.apply("topics: [{name: t, config: {}}]", "--yes", code=1).stderr


@pytest.mark.long
def test_a_plan_that_adds_replicas_removes_none_after_the_prompt(cluster, tmp_path):
    tool = Tool(tmp_path, "-b", cluster.brokers[0].address)
    tool.apply("topics: [{name: asked, replicationFactor: 1}]", "--yes")
    (tmp_path / "f.yaml").write_text("topics: [{name: asked, replicationFactor: 2}]")
    keyboard, terminal = os.openpty()
    with subprocess.Popen([binary(), "apply", "-f", tmp_path / "f.yaml", *tool.connection], stdin=terminal,
                          stderr=subprocess.PIPE, text=True) as asking:
        try:
            assert asking.stderr and asking.stderr.read(len("Carry out")) == "Carry out"
            tool.run("topics", "set-replication-factor", "asked", "3")
            wait_for("the replicas", lambda: all(len(one["isr"]) == 3 for one in cluster.topic("asked").values()))
        finally:
            os.write(keyboard, b"y\n")
        assert "added replicas meanwhile" in asking.stderr.read()
    os.close(keyboard)
    os.close(terminal)
    assert tool.topics()["asked"]["replication_factor"] == 3


@pytest.mark.long
def test_an_export_reproduces_a_secured_cluster(start_cluster, tmp_path):
    def connect(process) -> Tool:
        line = process.stdout.readline()
        assert line, (tmp_path / "stderr").read_text()
        return Tool(tmp_path, "--command-config", json.loads(line)["client_properties"])

    first = connect(start_cluster(EVERYTHING, "--secure"))
    first.apply(EVERYTHING, "--check")
    assert "no changes" in first.apply(EVERYTHING, "--yes").stderr
    exported = first.run("export").stdout
    assert first.apply(exported, "--check", "--prune").stdout == ""
    assert first.apply(exported, "--yes").stdout == ""

    strays = "topics: [{name: stray}]\nusers: [{name: bob, password: {env: SECRET}}]"
    second = connect(start_cluster(strays, "--secure"))
    assert "no password yet" in second.apply(exported, "--yes", code=1).stderr
    filled = exported.replace("alice\n    password: <hidden>", "alice\n    password: {env: SECRET}")
    filled = filled.replace("plugin.secret: <hidden>", "plugin.secret: {env: SECRET}")
    assert "needs --allow-destructive" in second.apply(filled, "--yes", "--prune", code=1).stderr
    second.apply(filled, "--yes", "--prune", "--allow-destructive")
    assert second.run("export").stdout == exported

    incompatible = "topics: [{name: late}]\nschemas: [{subject: a-value, schema: '\"int\"'}]"
    assert "nothing was changed" in second.apply(incompatible, "--yes", code=1).stderr
    second.apply("users: []\nacls: []\nquotas: []", "--yes", "--prune", "--allow-destructive")
    assert "alice" not in second.run("export").stdout


@pytest.mark.long
def test_a_cluster_with_a_bad_file_never_becomes_ready(start_cluster, tmp_path):
    process = start_cluster("topics:\n  - nmae: a\n")
    assert (process.stdout.read(), process.wait(60)) == ("", 1)
    assert "start.yaml:2: " in (tmp_path / "stderr").read_text()


@pytest.mark.long
def test_the_replication_factor_changes_in_one_step(cluster, tmp_path):
    tool = Tool(tmp_path, "-b", cluster.brokers[0].address)
    tool.apply("topics: [{name: t, partitions: 3, replicationFactor: 1}]", "--yes")
    produce(cluster, "t", [{"value": b"v", "partition": index % 3} for index in range(30)])
    tool.apply("topics: [{name: t, partitions: 4, replicationFactor: 3}]", "--yes")
    wait_for("the replicas", lambda: [len(one["isr"]) for one in cluster.topic("t").values()] == [3] * 4)
    assert "4 live brokers" in tool.run("topics", "set-replication-factor", "t", "4", code=1).stderr
    assert "--allow-destructive" in tool.run("topics", "set-replication-factor", "t", "2", code=1).stderr
    tool.run("topics", "set-replication-factor", "t", "2", "--allow-destructive")
    wait_for("fewer replicas", lambda: tool.topics()["t"]["replication_factor"] == 2)
    assert len(tool.run("consume", "t", "--format", "%o\n").stdout.split()) == 30


@pytest.mark.long
def test_a_thousand_topics(make_cluster, tmp_path):
    tool = Tool(tmp_path, "-b", make_cluster(1).bootstrap)
    text = "topics:\n" + "".join(f"  - {{name: t{index}, config: {{segment.ms: 7000000}}}}\n" for index in range(1000))
    assert "applied 1000 changes" in tool.apply(text, "--yes").stderr
    assert "applied 1000 changes" in tool.apply(text.replace("7000000", "8000000"), "--yes").stderr
    tool.apply(tool.run("export").stdout, "--check", "--prune")
