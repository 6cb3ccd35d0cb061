"""kafka-transactions compared with Kafka's tool, `vltava transactions`, and transactions in the other commands."""

import os

import pytest
from confluent_kafka import KafkaException, Producer
from conftest import JAVA, RUST
from test_people import rows, vltava

from harness.processes import wait_for


def begin(bootstrap, name):
    """Leaves a transaction open at offset 0 of a new topic. The topic's name is also the transactional id."""
    vltava("topics", "create", name, "--partitions", "1")
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(name, b"open", partition=0)
    producer.list_topics(name, 60)
    assert producer.flush(60) == 0
    return producer


def committed_values(topic):
    wait_for("the marker", lambda: all(row["transaction_start"] is None for row in rows("producers", topic)))
    return vltava("kafka-console-consumer", "--bootstrap-server", os.environ["BOOTSTRAP_SERVERS"], "--topic", topic,
                  "--from-beginning", "--isolation-level", "read_committed", "--max-messages", "2",
                  "--command-property", "group.protocol=consumer").stdout.split()


def test_list_and_describe_match_kafkas_tool(compare, bootstrap):
    producer = begin(bootstrap, "txn-shown")
    listing = "kafka-transactions list --transactional-id-pattern txn-sh.*"
    describe = "kafka-transactions describe --transactional-id txn-shown"
    producers = "kafka-transactions describe-producers --topic txn-shown --partition 0"
    duration = r"(?<=\d{13} {16}\t)\d+ *"
    assert "Ongoing" in compare(listing, code=0)
    assert "txn-shown" not in compare(f"{listing} --duration-filter 3600000", code=0)
    assert "txn-shown-0" in compare(describe, hide=duration, code=0)
    assert compare(producers, code=0).split()[-1] == "0"
    leader = producer.list_topics("txn-shown", 60).topics["txn-shown"].partitions[0].leader
    compare(f"{producers} --broker-id {leader}", code=0)
    for scope in ("", "--partition 0", f"--broker-id {leader}"):
        line = f"kafka-transactions find-hanging --topic txn-shown {scope} --max-transaction-timeout 0"
        assert "txn-shown" not in compare(line, code=0)
    producer.commit_transaction(60)
    wait_for("the commit", lambda: rows("transactions", "describe", "txn-shown")[0]["state"] == "CompleteCommit")
    compare(describe, hide=duration, code=0)
    assert compare(producers, code=0).split()[-1] == "None"


def test_mistakes_fail_as_in_kafkas_tool(compare):
    vltava("topics", "create", "txn-empty", "--partitions", "1")
    abort = "abort --topic txn-empty --partition 0"
    for line in ("describe --transactional-id absent", "find-hanging", "find-hanging --broker-id 1 --partition 0",
                 abort, f"{abort} --start-offset 5", f"{abort} --producer-id 1", "list --transactional-id-pattern ("):
        compare(f"kafka-transactions {line}", code=1)


@pytest.mark.long
@pytest.mark.parametrize(("name", "line"), [
    ("marker", "abort --topic {me}-marker --partition 0 --start-offset 0"),
    ("fence", "forceTerminateTransaction --transactionalId {me}-fence"),
])
def test_both_tools_abort(compare, bootstrap, name, line):
    topics = [f"{prefix}-{name}" for prefix in (JAVA, RUST)]
    for topic in topics:
        begin(bootstrap, topic)
        vltava("produce", topic, "a", "b")
    compare(f"kafka-transactions {line}", code=0)
    for topic in topics:
        assert committed_values(topic) == ["a", "b"]


def test_an_open_transaction_is_listed_with_its_age_and_can_be_aborted(bootstrap):
    def listed():
        return [row for row in rows("transactions", "list", "--open") if row["transactional_id"] == "txn-stuck"]

    producer = begin(bootstrap, "txn-stuck")
    assert listed()[0]["open_ms"] > 0
    assert rows("transactions", "abort", "txn-stuck")[0]["partitions"] == ["txn-stuck-0"]
    assert listed() == []
    with pytest.raises(KafkaException, match="fenced"):
        producer.commit_transaction(60)
    assert "no transaction to abort" in vltava("transactions", "abort", "txn-stuck", code=1).stderr
    assert "does not exist" in vltava("transactions", "abort", "absent", code=1).stderr


def test_produce_writes_all_values_or_none():
    vltava("topics", "create", "txn-produce", "--partitions", "1", "--config", "max.message.bytes=500")
    command = ("produce", "txn-produce", "--transactional-id", "txn-produce", "--set", "batch.size=0")
    assert "MESSAGE_TOO_LARGE" in vltava(*command, "discarded", "x" * 1000, code=1).stderr
    vltava(*command, "a", "b")
    assert committed_values("txn-produce") == ["a", "b"]
    assert "discarded" in vltava("consume", "txn-produce", "--set", "isolation.level=read_uncommitted").stdout
    assert "discarded" not in vltava("consume", "txn-produce").stdout


def test_the_perf_tool_commits_periodically(bootstrap):
    vltava("topics", "create", "txn-perf", "--partitions", "1")
    done = vltava("kafka-producer-perf-test", "--bootstrap-server", bootstrap, "--topic", "txn-perf",
                  "--num-records", "20", "--payload-monotonic", "--throughput", "50", "--transaction-duration-ms", "20")
    assert done.stdout.splitlines()[-1].startswith("20 records sent")
    assert committed_values("txn-perf") == ["0", "1"]
    assert rows("producers", "txn-perf")[0]["producer_epoch"] >= 2, "each commit raises the epoch"


def test_the_console_producer_refuses_a_transactional_id(bootstrap):
    done = vltava("kafka-console-producer", "--bootstrap-server", bootstrap, "--topic", "txn-console",
                  "--command-property", "transactional.id=x", code=1)
    assert "vltava produce --transactional-id" in done.stderr
