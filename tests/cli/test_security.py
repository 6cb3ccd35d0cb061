"""kafka-acls, and kafka-configs for users and clients, compared with Kafka's tools on a cluster with an authorizer."""

import subprocess

import pytest
from harness.processes import Cluster, binary, running

from conftest import Comparison

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("authorizer"), 1, **AUTHORIZER)) as cluster:
        yield cluster


@pytest.fixture
def both(kafka_tools, cluster, tmp_path):
    """Kafka's tools print ACLs and quotas in the order of hash maps. A blank leads the first ACL of a list."""
    compare = Comparison(kafka_tools, cluster.bootstrap, tmp_path)
    return lambda line, code=0: compare(line, unordered=True, hide=r" ?\t", code=code)


def test_one_acl_is_printed_exactly_as_kafka_does(kafka_tools, cluster, tmp_path):
    compare = Comparison(kafka_tools, cluster.bootstrap, tmp_path)
    add = "kafka-acls --add --allow-principal User:{me}-one --operation read --topic {me}-one"
    assert "Adding ACLs" in compare(add, code=0)
    assert "already exists" in compare(add, code=0)
    assert "operation=READ" in compare("kafka-acls --list --topic {me}-one", code=0)
    compare(add.replace("--add", "--remove --force"), code=0)
    assert compare("kafka-acls --list --topic {me}-one", code=0) == ""


@pytest.mark.parametrize(("selection", "count"), [
    ("--producer --topic {me}-t --transactional-id {me}-x", 5),
    ("--consumer --topic {me}-t --topic {me}-u --group {me}-g --allow-host 10.0.0.1 --allow-host 10.0.0.2", 10),
    ("--consumer --producer --idempotent --topic {me}-t --group {me}-g", 6),
    ("--topic {me}- --group {me}- --resource-pattern-type prefixed", 2),
    ("--cluster --operation DescribeConfigs --operation alter --deny-principal User:{me}-p --deny-host 10.0.0.1", 4),
    ("--user-principal User:{me}-q --operation CreateTokens", 1),
    ("--delegation-token {me}-token --operation Describe", 1),
])
def test_acls_are_added_listed_and_removed(both, selection, count):
    listed = "kafka-acls --list --principal User:{me}-p"
    both(f"kafka-acls --add --allow-principal User:{{me}}-p {selection}")
    assert both(listed).count("(principal=") == count
    both("kafka-acls --list")
    both(f"kafka-acls --remove --force --allow-principal User:{{me}}-p {selection}")
    assert "(principal=" not in both(listed)


def test_pattern_filters(both):
    for name, kind in (("orders", "literal"), ("orders", "prefixed"), ("o", "prefixed")):
        both(f"kafka-acls --add --allow-principal User:{{me}}-f --topic {{me}}-{name} --resource-pattern-type {kind}")
    for pattern_type, count in {"literal": 1, "prefixed": 1, "any": 2, "MATCH": 3}.items():
        listed = both(f"kafka-acls --list --topic {{me}}-orders --resource-pattern-type {pattern_type}")
        assert listed.count("Current ACLs") == count
    both("kafka-acls --remove --force --topic {me}-orders --resource-pattern-type match")
    assert "(principal=" not in both("kafka-acls --list --principal User:{me}-f")


def test_removal_needs_a_yes(cluster):
    def run(action, answer=""):
        line = [binary(), "kafka-acls", "--bootstrap-server", cluster.bootstrap, "--topic", "asked", *action.split()]
        return subprocess.run(line, input=answer, capture_output=True, text=True, timeout=60)

    run("--add --allow-principal User:asked")
    for answer, code, remains in (("", 1, True), ("n\n", 0, True), ("Y\n", 0, False)):
        done = run("--remove", answer)
        assert (done.returncode, done.stdout[:12]) == (code, "Are you sure")
        assert ("User:asked" in run("--list").stdout) == remains


def test_acl_command_lines_that_make_no_sense(both):
    allow = "--add --allow-principal User:a"
    for line in ("--topic t", "--add --list", "--add --topic t", allow, f"{allow} --group g --operation Write",
                 f"{allow} --topic t --operation Frob", f"{allow} --topic t --resource-pattern-type match",
                 f"{allow} --producer", f"{allow} --consumer --topic t", f"{allow} --idempotent --topic t",
                 f"{allow} --producer --topic t --operation Read", "--list --producer", "--remove --principal User:a",
                 "--list --resource-pattern-type frob", "--add --topic t --allow-principal alice",
                 f"{allow} --topic ''"):
        both(f"kafka-acls {line}", code=1)


def test_acls_without_an_authorizer(compare):
    assert "SecurityDisabledException" in compare("kafka-acls --list", code=1)


@pytest.mark.long
@pytest.mark.parametrize("entity", [
    "--user {me}-u", "--client {me}-c", "--user {me}-u --client {me}-c", "--user-defaults --client {me}-c",
    "--entity-type users --entity-name {me}-u --entity-type clients --entity-default",
    "--entity-type clients --entity-default --entity-type users --entity-name {me}-u",
])
def test_quotas(both, entity):
    alter, describe = f"kafka-configs --alter {entity}", f"kafka-configs --describe {entity}"
    both(f"{alter} --add-config producer_byte_rate=1024,consumer_byte_rate=20971520,request_percentage=12.5")
    assert "2.097152E7" in both(describe)
    for types in ("users", "clients", "users --entity-type clients"):
        both(f"kafka-configs --describe --entity-type {types}")
    both(f"{alter} --add-config producer_byte_rate=10000000 --delete-config request_percentage")
    assert "producer_byte_rate=1.0E7" in both(describe)
    both(f"{alter} --delete-config producer_byte_rate,consumer_byte_rate")
    assert both(describe) == ""


def test_quotas_of_addresses(both):
    both("kafka-configs --alter --ip 192.0.2.7 --add-config connection_creation_rate=20")
    assert "connection_creation_rate=20.0" in both("kafka-configs --describe --entity-type ips")


def test_default_quotas(both):
    for entity in ("--user-defaults", "--entity-type clients --entity-default"):
        assert "default config" in both(f"kafka-configs --alter {entity} --add-config producer_byte_rate=9000000")
        assert "the default" in both(f"kafka-configs --describe {entity}")


def test_scram_credentials(both):
    alter, describe = "kafka-configs --alter --user {me}-s", "kafka-configs --describe --user {me}-s"
    both(f"{alter} --add-config SCRAM-SHA-256=[iterations=8192,password=a,b=c]")
    both(f"{alter} --add-config SCRAM-SHA-512=[password=secret]")
    assert "SCRAM-SHA-256=iterations=8192, SCRAM-SHA-512=iterations=4096" in both(describe)
    both("kafka-configs --describe --entity-type users")
    both(f"{alter} --delete-config SCRAM-SHA-256")
    both(f"{alter} --delete-config SCRAM-SHA-256", code=1)
    assert "SCRAM-SHA-256" not in both(describe)


def test_refused_quotas_and_credentials(both):
    for line in ("--user u --add-config frob=1", "--user u --add-config producer_byte_rate=soon",
                 "--user u --add-config producer_byte_rate=0", "--user u --add-config controller_mutation_rate=0",
                 "--user u --delete-config producer_byte_rate", "--ip 10.0.0.1 --add-config connection_creation_rate=0",
                 "--client c --add-config SCRAM-SHA-256=[password=p]", "--user u --add-config SCRAM-SHA-256=[p]",
                 "--user-defaults --add-config SCRAM-SHA-256=[password=p]",
                 "--user u --add-config SCRAM-SHA-256=[password=]",
                 "--user u --add-config SCRAM-SHA-256=[iterations=1,password=p]",
                 "--user u --add-config SCRAM-SHA-256=[password=p],producer_byte_rate=1",
                 "--entity-type users --entity-name u --entity-type clients --add-config producer_byte_rate=1"):
        both(f"kafka-configs --alter {line}", code=1)
