"""kafka-consumer-groups, kafka-groups, kafka-configs and `vltava groups` with groups of KIP-848."""

import json

import pytest
from confluent_kafka import Consumer, TopicPartition

from conftest import run_ours
from harness.processes import wait_for

GROUP = TOPIC = "kip848"


@pytest.fixture(scope="module")
def mixed_group(bootstrap):
    """A stable group with a classic member, and a static member of the consumer protocol that owns the partition."""
    assert run_ours("kafka-topics", ["--bootstrap-server", bootstrap, "--create", "--topic", TOPIC,
                                     "--partitions", "1"])[0] == 0
    common = {"bootstrap.servers": bootstrap, "group.id": GROUP, "enable.auto.commit": False}
    upgraded = Consumer({**common, "group.protocol": "consumer", "group.instance.id": "static"})
    classic = Consumer({**common, "heartbeat.interval.ms": 100})

    def is_stable(members):
        upgraded.poll(0.05)
        classic.poll(0.05)
        arguments = ["--bootstrap-server", bootstrap, "--describe", "--group", GROUP, "--state"]
        return upgraded.assignment() and run_ours("kafka-consumer-groups", arguments)[1].split()[-2:] == [
            "Stable", str(members)]

    upgraded.subscribe([TOPIC])
    wait_for("the first member", lambda: is_stable(1))
    upgraded.commit(offsets=[TopicPartition(TOPIC, 0, 0)], asynchronous=False)
    classic.subscribe([TOPIC])
    wait_for("the second member", lambda: is_stable(2))
    yield
    classic.close()
    upgraded.close()


@pytest.mark.parametrize(("options", "expected"), [
    ("--describe", "rdkafka"),
    ("--describe --members", "static"),
    ("--describe --members --verbose", "UPGRADED"),
    ("--describe --state --verbose", "uniform"),
    ("--reset-offsets --all-topics --to-earliest --execute", "the current state is Stable"),
    ("--delete", "GroupNotEmptyException"),
    (f"--delete-offsets --topic {TOPIC}", "subscribed"),
])
def test_a_mixed_group(compare, mixed_group, options, expected):
    assert expected in compare(f"kafka-consumer-groups --group {GROUP} {options}", unordered=True, code=0)


@pytest.mark.parametrize(("line", "is_listed"), [
    ("kafka-consumer-groups --list --type consumer --state", True),
    ("kafka-consumer-groups --list --type classic", False),
    ("kafka-groups --list", True),
    ("kafka-groups --list --consumer", True),
    ("kafka-groups --list --group-type Consumer --protocol consumer", True),
    ("kafka-groups --list --group-type classic", False),
    ("kafka-groups --list --protocol connect", False),
    ("kafka-groups --list --share", False),
])
def test_listing(compare, mixed_group, line, is_listed):
    assert (GROUP in compare(line, unordered=True, code=0)) == is_listed


@pytest.mark.parametrize("options", ["", "--list --group-type other", "--list --consumer --share"])
def test_kafka_groups_refuses_bad_options(compare, options):
    compare(f"kafka-groups {options}", code=1)


def test_vltava_groups_shows_members_and_lag(mixed_group, bootstrap):
    def rows(command):
        return json.loads(run_ours("groups", [command, GROUP, "--bootstrap-server", bootstrap, "--output", "json"])[1])

    assert {row["instance"]: row["partitions"] for row in rows("members")} == {"static": [f"{TOPIC}-0"], None: []}
    assert [(row["topic"], row["lag"]) for row in rows("describe")] == [(TOPIC, 0)]


def test_group_configs_stay_within_the_brokers_bounds(compare):
    alter = "kafka-configs --alter --group {me}-bounds --add-config"
    compare(f"{alter} consumer.session.timeout.ms=60000,consumer.assignment.interval.ms=0", code=0)
    compare(f"{alter} consumer.session.timeout.ms=60001", code=1)
    compare(f"{alter} consumer.heartbeat.interval.ms=1", code=1)
    described = compare("kafka-configs --describe --group {me}-bounds --all", unordered=True, code=0)
    assert "consumer.session.timeout.ms=60000" in described
