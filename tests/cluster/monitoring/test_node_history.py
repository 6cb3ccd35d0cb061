"""Each node remembers its numbers, and a reader merges them."""

import json
from datetime import UTC, datetime

import pytest

from harness.commands import run_vltava, vltava
from harness.processes import wait_for
from harness.secure import SecureCluster
from harness.topics import create_topic, produce


def history(cluster, *arguments):
    return json.loads(vltava(cluster, "history", "--output", "json", *arguments))


def points(all_series, metric):
    """The recorded values by time, for each series of a metric."""
    return [{series["start_ms"] + index * series["step_ms"]: value
             for index, value in enumerate(series["values"]) if value is not None}
            for series in all_series if series["metric"] == metric]


@pytest.mark.long
def test_the_nodes_histories_are_merged_and_survive_a_restart_and_a_torn_file(make_cluster):
    cluster = make_cluster(3)
    create_topic(cluster, "orders", partitions=3, replicas=1)
    produce(cluster, "orders", [{"value": b"x" * 1000, "partition": partition} for partition in range(3)])

    def sampled():
        sizes = points(history(cluster), "topic.size")
        return next(((time, size) for series in sizes for time, size in series.items() if size > 3000), None)

    time, size = wait_for("a sample of all three leaders", sampled, interval=0.3)
    assert size < 4000

    stopped = cluster.broker(3)
    stopped.stop()
    partial = run_vltava("history", "-b", cluster.broker(1).address, "--output", "json")
    assert "the history of node 3 is missing" in partial.stderr
    assert points(json.loads(partial.stdout), "topic.size")[0][time] == size / 3 * 2

    with (stopped.data / "vltava-history").open("ab") as torn:
        torn.write(b"\0\0\1\0torn")
    cluster.start()
    since = datetime.fromtimestamp(time / 1000, UTC).isoformat()
    restored = history(cluster, "--topic", "orders", "--since", since)
    assert points(restored, "topic.size")[0][time] == size


@pytest.mark.long
def test_a_user_sees_only_what_they_may_describe(make_cluster, tmp_path):
    cluster = make_cluster(1, SecureCluster, protocol="SASL_PLAINTEXT", authorizer=True)
    admin, alice = (("--command-config", cluster.access(user).write(tmp_path / user)) for user in ("admin", "alice"))
    for topic in ("open", "hidden"):
        vltava(cluster, "topics", "create", topic, *admin)
        vltava(cluster, "produce", topic, "a", *admin)
    vltava(cluster, "kafka-acls", "--add", "--allow-principal", "User:alice", "--operation", "Describe",
           "--operation", "Write", "--topic", "open", *admin)
    vltava(cluster, "produce", "open", "b", *alice)

    def writers(*user):
        of_topic = history(cluster, "--topic", "open", *user)
        return {it["subject"]["client"]["user"] for it in of_topic if it["metric"] == "writer.records_in"}

    wait_for("a sample", lambda: writers(*admin) == {"User:admin", "User:alice"}, interval=0.3)
    assert writers(*alice) == {"User:alice"}
    subjects = [series["subject"] for series in history(cluster, *alice)]
    assert {subject["topic"] for subject in subjects if "topic" in subject} == {"open"}
    assert {subject["client"]["user"] for subject in subjects if "client" in subject} == {"User:alice"}
    for view in (("--topic", "hidden"), ("--broker", 1)):
        assert history(cluster, *view, *admin)
        assert not history(cluster, *view, *alice)
