"""`vltava events` says what has happened and who did it, also after a crash."""

import json
import subprocess
from datetime import datetime

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import wire
from harness.commands import run_vltava, vltava
from harness.processes import binary, wait_for
from harness.secure import SecureCluster
from harness.topics import create_topic


def events(cluster, *arguments):
    return json.loads(vltava(cluster, "events", "--output", "json", *arguments))


def changes(cluster, *arguments):
    """What each change says after its sender."""
    return [event["message"].partition("): ")[2] for event in events(cluster, "--kind", "change", *arguments)]


def test_changes_name_their_sender_and_values_and_survive_a_crash(make_cluster):
    cluster = make_cluster(1)
    broker = cluster.broker(1)
    vltava(cluster, "topics", "create", "orders", "--partitions", 2)
    vltava(cluster, "configs", "set", "topic", "orders", "retention.ms=60000")
    vltava(cluster, "topics", "delete", "orders")
    with wire.Connection(broker.port, client_id="evil\x1b[2J\n") as connection:
        wire.metadata(connection, ["auto"], create=True)
    file = broker.data / "vltava-events"
    wait_for("the write", lambda: file.exists() and b"evil" in file.read_bytes())
    broker.kill()
    with file.open("ab") as torn:
        torn.write(b'\n{"event":\xff')
    cluster.start()

    assert changes(cluster, "--topic", "orders") == [
        "create topic orders (partition count 2, replication factor 1)",
        "alter configs of topic orders (retention.ms 604800000 (default) -> 60000 (7 d -> 1 min))",
        "delete topic orders (partition count was 2, replication factor was 1)",
        "configs of topic orders (retention.ms was 60000 (1 min))",
    ]
    table = vltava(cluster, "events", "--since", "2h")
    assert r"User:ANONYMOUS at 127.0.0.1 (client id evil\u{1b}[2J\n): automatically create topic auto" in table
    assert "its last run recorded no clean stop" in table
    assert broker.metric('vltava_events_total{kind="node-started"}') == 1
    assert "the latest 1;" in run_vltava("events", "-b", broker.address, "--limit", 1).stderr


def test_times_are_local_and_repeated_failures_are_one_line(make_cluster, monkeypatch):
    cluster = make_cluster(1)
    for _ in range(5):
        vltava(cluster, "kafka-configs", "--alter", "--client", "c", "--add-config", "producer_byte_rate=-1", code=1)
    failures = events(cluster, "--kind", "change-failed")
    assert len(failures) == 5
    monkeypatch.setenv("TZ", "IST-5:30")
    (_, line) = vltava(cluster, "events", "--kind", "change-failed").splitlines()
    assert "; 5 times in " in line
    assert line.split()[0].endswith("+05:30")
    assert datetime.fromisoformat(line.split()[0]) == datetime.fromisoformat(failures[-1]["time"])
    minute = line[11:16]
    assert failures[-1] in events(cluster, "--since", minute, "--until", minute)


@pytest.mark.long
def test_resets_deletions_quotas_and_large_requests(make_cluster, tmp_path):
    cluster = make_cluster(1)
    create_topic(cluster, "t", replicas=1)
    vltava(cluster, "produce", "t", "a", "b", "c", "d")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g"})
    for offset in (1, 3, 2):
        consumer.commit(offsets=[TopicPartition("t", 0, offset)], asynchronous=False)
    consumer.close()
    vltava(cluster, "groups", "reset", "g", "--to", "latest", "--execute")
    vltava(cluster, "groups", "delete", "g")
    assert changes(cluster, "--group", "g") == [
        "reset offsets of group g for topic t (partition 0: 3 -> 2)",
        "reset offsets of group g for topic t (partition 0: 2 -> 4)",
        "delete offsets of group g for topic t (partition 0: was 4)",
        "delete group g",
    ]

    vltava(cluster, "kafka-consumer-groups", "--group", "h", "--topic", "t", "--reset-offsets", "--to-offset", 1,
           "--execute")
    vltava(cluster, "kafka-consumer-groups", "--group", "h", "--topic", "t", "--delete-offsets")
    assert changes(cluster, "--group", "h")[1:] == ["delete offsets of group h for topic t (partition 0: was 1)"]

    for offset in (1, 3):
        vltava(cluster, "kafka-share-groups", "--group", "q", "--topic", "t", "--reset-offsets", "--to-offset", offset,
               "--execute")
    vltava(cluster, "kafka-share-groups", "--group", "q", "--topic", "t", "--delete-offsets")
    assert changes(cluster, "--group", "q")[1:] == [
        "reset offsets of group q for topic t (partition 0: 1 -> 3)",
        "delete offsets of group q for topic t (partition 0: was 3)",
    ]

    offsets = tmp_path / "offsets.json"
    offsets.write_text('{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 2}]}')
    vltava(cluster, "kafka-delete-records", "--offset-json-file", offsets)
    assert changes(cluster, "--topic", "t")[-1] == "delete records of topic t (start of partition 0: 0 -> 2)"

    for rate in (1000, 2000):
        vltava(cluster, "kafka-configs", "--alter", "--client", "c", "--add-config", f"producer_byte_rate={rate}")
    details = events(cluster, "--kind", "quotas-changed")[-1]["details"]
    assert (details["before"], details["after"]) == ("producer_byte_rate=1000", "producer_byte_rate=2000")

    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for created in admin.create_topics([NewTopic(f"many-{number}", 1, 1) for number in range(50)]).values():
        created.result()
    assert changes(cluster, "--topic", "many-42") == ["create 50 topics (partition count 1, replication factor 1)"]


@pytest.mark.long
def test_all_nodes_are_followed_and_a_missing_one_is_named(make_cluster, tmp_path):
    cluster = make_cluster(2, separate_controller=True)
    assert {event["node"] for event in events(cluster, "--kind", "node-started")} == {1, 2, 100}
    output = tmp_path / "followed"
    command = [str(binary()), "events", "-b", cluster.broker(1).address, "-f", "--kind=node-started", "--broker=2"]
    with output.open("w") as file, subprocess.Popen(command, stdout=file) as follower:
        try:
            wait_for("the first start", lambda: "node 2 has started" in output.read_text())
            cluster.broker(2).stop()
            assert "events of node 2 are missing" in run_vltava("events", "-b", cluster.broker(1).address).stderr
            cluster.start()
            wait_for("the second start", lambda: "after a clean stop" in output.read_text())
        finally:
            follower.kill()
    assert output.read_text().count("node 2 has started") == 2


@pytest.mark.long
def test_a_user_sees_only_what_they_may_describe_and_no_secret(make_cluster, tmp_path):
    cluster = make_cluster(1, SecureCluster, protocol="SASL_PLAINTEXT", authorizer=True)
    admin, alice = (("--command-config", cluster.access(user).write(tmp_path / user)) for user in ("admin", "alice"))
    for topic in ("open", "hidden"):
        vltava(cluster, "topics", "create", topic, *admin)
        vltava(cluster, "configs", "set", "topic", topic, "retention.ms=60000", *admin)
    vltava(cluster, "kafka-acls", "--add", "--allow-principal", "User:alice", "--operation", "Describe",
           "--topic", "open", *admin)
    vltava(cluster, "topics", "delete", "open", *alice, code=1)
    vltava(cluster, "configs", "set", "broker", 1, "listener.name.client.ssl.key.password=hunter2", *admin, code=None)

    seen = events(cluster, *alice)
    assert {topic for event in seen for topic in event["topics"]} == {"open"}
    assert {event["kind"] for event in seen} == {"topic-created", "access-denied", "change-failed"}
    assert not events(cluster, "--topic", "hidden", *alice)
    assert len(changes(cluster, "--topic", "hidden", *admin)) == 2
    everything = events(cluster, "--kind", "change", *admin)
    assert "alter configs of broker 1" in everything[-1]["message"]
    assert '"after":"retention.ms=60000"' in cluster.broker(1).log_text(), "the audit log has the values too"
    assert "hunter2" not in json.dumps(everything) + cluster.broker(1).log_text()
