"""Our commands, and with them the Rust client, against secured listeners."""

import json
import os
import shlex
import subprocess

import pytest

from harness import certificates
from harness.connect import write_properties
from harness.every_login import MECHANISMS
from harness.processes import binary
from harness.secure import SecureCluster, jaas

#: So long that a tool which retried a refusal would outlast the test's own limit.
LONG_TIMEOUTS = {"max.block.ms": "600000", "default.api.timeout.ms": "600000"}


def run(line, stdin="", code=0, **variables):
    done = subprocess.run([binary(), *shlex.split(line)], input=stdin, capture_output=True, text=True, timeout=120,
                          env=os.environ | variables)
    assert done.returncode == code, done
    return done.stdout + done.stderr if code else done.stdout


@pytest.fixture(scope="module")
def config(every_login, tmp_path_factory):
    """A properties file for a broker whose topic `tools` has a record that the group `readers` has read."""
    file = write_properties(tmp_path_factory.mktemp("tools") / "client.properties", every_login.properties("PLAIN"))
    for line in ("topics create tools", "produce tools first", "consume tools --group readers --max 1"):
        run(f"{line} --command-config {file}")
    return file


def test_settings_may_come_from_a_pipe(config):
    assert "first" in run("consume tools --max 1 --command-config /dev/stdin", stdin=config.read_text())


@pytest.mark.long(except_ids=["SCRAM-SHA-512"])
@pytest.mark.parametrize("mechanism", [*MECHANISMS, None])
def test_every_login_serves_admin_transactions_and_groups(every_login, tmp_path, mechanism):
    file = str(write_properties(tmp_path / "client.properties", every_login.properties(mechanism)))
    topic = f"rust-{mechanism}"
    run(f"topics create {topic}", VLTAVA_COMMAND_CONFIG=file)
    run(f"produce {topic} hello --transactional-id {topic}", VLTAVA_COMMAND_CONFIG=file)
    read = run(f"consume {topic} --group {topic} --read-committed --max 1", VLTAVA_COMMAND_CONFIG=file)
    assert "hello" in read
    run(f"queues create {topic}-queue --topic {topic}", VLTAVA_COMMAND_CONFIG=file)
    assert "hello" in run(f"consume {topic} --queue {topic}-queue --max 1", VLTAVA_COMMAND_CONFIG=file)
    assert "SENT" in run(f"queues redrive {topic}-queue", VLTAVA_COMMAND_CONFIG=file)


@pytest.mark.parametrize(("line", "expected"), [
    ("kafka-topics {} --list", "tools"),
    ("kafka-configs {} --describe --topic tools --all", "retention.ms"),
    ("kafka-acls {} --add --allow-principal User:carol --operation Read --topic tools", "User:carol"),
    ("kafka-consumer-groups {} --list", "readers"),
    ("kafka-groups {} --list", "readers"),
    ("kafka-get-offsets {} --topic tools --time earliest", "tools:0:0"),
    ("kafka-log-dirs {} --describe", "tools-0"),
    ("kafka-broker-api-versions {}", "SaslAuthenticate(36): 0 to 2"),
    ("kafka-cluster cluster-id {}", "Cluster ID"),
    ("kafka-features {} describe", "transaction.version"),
    ("kafka-metadata-quorum {} describe --status", "LeaderId"),
    ("kafka-transactions {} list", "TransactionalId"),
    ("kafka-reassign-partitions {} --list", "No partition reassignments"),
    ("kafka-leader-election {} --election-type preferred --topic tools --partition 0", "Valid replica already"),
    ("kafka-delete-records {} --offset-json-file {offsets}", "low_watermark: 0"),
    ("kafka-console-consumer {} --topic tools --from-beginning --max-messages 1", "first"),
    ("kafka-producer-perf-test {} --topic tools --num-records 5 --record-size 9 --throughput -1", "5 records sent"),
    ("kafka-consumer-perf-test {} --topic tools --num-records 1 --timeout 60000", "nMsg.sec"),
    ("kafka-e2e-latency {} --topic tools --num-records 2 --producer-acks all --record-size 9", "Avg latency"),
    ("perf produce tools {} --records 5", "5 records sent"),
    ("users list {}", "alice"),
])
def test_each_tool_takes_a_properties_file(every_login, config, tmp_path, line, expected):
    offsets = tmp_path / "offsets.json"
    offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": "tools", "partition": 0, "offset": 0}]}))
    options = f"--bootstrap-server {every_login.bootstrap} --command-config {config}"
    assert expected in run(line.format(options, offsets=offsets))


def test_credentials_also_come_from_librdkafka_names_and_jaas_files(every_login, config, tmp_path):
    file = write_properties(tmp_path / "kcat.properties", every_login.access("alice", "SCRAM-SHA-256").librdkafka())
    run(f"kafka-console-producer --bootstrap-server {every_login.bootstrap} --producer.config {file} --topic named",
        "by name\n")
    settings = every_login.properties("SCRAM-SHA-512")
    (tmp_path / "jaas.conf").write_text(f"KafkaClient {{ {settings.pop('sasl.jaas.config')} }};")
    read = run(f"consume named --max 1 --command-config {write_properties(file, settings)}",
               KAFKA_OPTS=f"-Djava.security.auth.login.config={tmp_path / 'jaas.conf'}")
    assert "by name" in read


@pytest.mark.parametrize("line", [
    "kafka-topics --list",
    "kafka-console-producer --topic tools",
    "kafka-console-consumer --topic tools",
    "kafka-producer-perf-test --topic tools --num-records 1 --record-size 1 --throughput -1 --transactional-id t",
    "topics list --timeout 600",
])
def test_a_wrong_password_is_reported_and_not_retried(every_login, tmp_path, line):
    wrong = {"sasl.jaas.config": jaas("SCRAM-SHA-512", "alice").replace("alice-secret", "wrong-secret")}
    properties = every_login.properties("SCRAM-SHA-512") | wrong | LONG_TIMEOUTS
    file = write_properties(tmp_path / "client.properties", properties)
    error = run(f"{line} --bootstrap-server {every_login.bootstrap} --command-config {file}", "record\n", code=1)
    assert "the broker refused the SASL login" in error and "invalid credentials" in error
    assert "wrong-secret" not in error


def test_other_mistakes_name_their_cause(every_login, authority, tmp_path):
    other = certificates.Authority(tmp_path / "other", "other")
    sasl, mutual = every_login.properties("PLAIN"), every_login.properties(None)
    for settings, cause in [
        (sasl | other.settings(), "not signed by a trusted authority"),
        (sasl | {"security.protocol": "PLAINTEXT"}, "the listener uses TLS"),
        (sasl | {"security.protocol": "SASL_PLAINTEXT"}, "the listener uses TLS"),
        (sasl | {"security.protocol": "SSL"}, "if the listener needs TLS or SASL"),
        (sasl | {"sasl.mechanism": "GSSAPI"}, "is not supported; use PLAIN"),
        (sasl | mutual | {"security.protocol": "SASL_SSL"}, "the listener does not use SASL"),
        (mutual | {"ssl.keystore.location": ""}, "requires a client certificate"),
        (mutual | other.issue("alice").settings(), "does not trust the authority"),
        (mutual | authority.issue("expired", days=-1).settings(), "expired"),
    ]:
        file = write_properties(tmp_path / "client.properties", settings)
        assert cause in run(f"topics list --command-config {file}", code=1)


@pytest.mark.long
def test_clients_renew_expiring_sessions_on_their_live_connections(tmp_path, nodes):
    cluster = SecureCluster(tmp_path, connections_max_reauth_ms="2000", offsets_topic_num_partitions="1")
    nodes += cluster.nodes
    cluster.start()
    options = f"--bootstrap-server {cluster.bootstrap} --command-config {cluster.access('alice').write(tmp_path / 'c')}"
    run(f"topics create renewed {options}")
    # Without retries, a connection that the broker closes costs a record.
    slowly = "--num-records 100 --record-size 9 --throughput 20 --command-property retries=0"
    assert "100 records sent" in run(f"kafka-producer-perf-test {options} --topic renewed {slowly}")
    assert run(f"kafka-get-offsets {options} --topic renewed").strip() == "renewed:0:100"
