"""The tools, views and copies of streams groups. The members send their own requests."""

import json
import subprocess

import pytest

from commands import create_topics, run_line
from compare import errors
from endpoint import Endpoint
from harness import doctor, wire
from harness.kafka import java_command
from harness.processes import binary, wait_for
from resources import Topic
from stream_threads import StreamThread, internal, subtopology

TOOL = "kafka-streams-groups"


class Client(Endpoint):
    """Stands in for the differential test's pair of clusters."""

    def call(self, api, version=None, **request):
        return super().call(api, 1 if version is None else version, **request)

    def require(self, api, version=None, **request):
        response = self.call(api, version, **request)
        assert not errors(response), response
        return response


def member_of(cluster, group, **changelog):
    """Reads `input` and `narrow`, and has a changelog."""
    client = Client(cluster)
    client.poll(lambda response: not errors(response), "FindCoordinator", 3, Key=group)
    client.poll(lambda response: not errors(response), "OffsetFetch", 7, GroupId=group, Topics=None)
    changelogs = internal(f"{group}-sums-changelog", **changelog)
    return StreamThread(client, group, Topic(client, "input"),
                        [subtopology("0", "input", "narrow", StateChangelogTopics=changelogs)])


def running(cluster, group="shop"):
    """Has committed offset 3 of the ten records in `input-0`."""
    thread = member_of(cluster, group)
    wait_for("the tasks", lambda: thread.beat()["ActiveTasks"])
    thread.pair.require("OffsetCommit", 9, **thread.commit())
    return thread


def offsets(cluster, group="shop"):
    rows = json.loads(run_line(cluster, f"groups describe {group} -o json"))
    return {f"{row['topic']}-{row['partition']}": (row["offset"], row["lag"], row["consumer"]) for row in rows}


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster()
    create_topics(cluster, 2, "input")
    create_topics(cluster, 1, "narrow")
    with cluster.brokers[0].connect() as connection:
        assert wire.produce(connection, "input", 0, wire.record_batch([b"x"] * 10))[0] == "NONE"
    return cluster


def test_every_view_shows_the_members_and_the_lag(cluster):
    (broker,), thread = cluster.brokers, running(cluster)
    assert "streams" in run_line(cluster, "groups list")
    found = offsets(cluster)
    assert set(found) == {"input-0", "input-1", "narrow-0"} and found["input-0"] == (3, 7, "thread")
    console = json.loads(broker.get("/api/group?name=shop", 60)[1])
    assert (console["group"]["kind"], str(console["lag"])) == ("streams", "7")
    assert console["group"]["members"][0]["assignment"] == {"input": [0, 1], "narrow": [0]}
    wait_for("the metrics", lambda: 'vltava_streams_groups{state="Stable"} 1' in broker.get("/metrics", 60)[1]
             and broker.metric('vltava_group_lag_records{group="shop"') == 7)
    assert "ACTIVE: 0:[0,1];" in run_line(cluster, f"{TOOL} --describe --members --group shop")
    assert "still active" in run_line(cluster, "kafka-streams-application-reset --application-id shop", code=1)
    thread.left()
    log = run_line(cluster, "consume __consumer_offsets --from earliest")
    assert "StreamsGroupTopology" in log and "StreamsGroupCurrentMemberAssignment" in log


def test_a_topic_that_cannot_be_created_is_reported_until_it_exists(cluster):
    thread = member_of(cluster, "shop", ReplicationFactor=3)
    wait_for("the cause", lambda: "Creation failed: shop-sums-changelog (" in str(thread.beat()["Status"]))
    doctor.wait_named(cluster, "warning streams: streams application shop has no tasks")
    create_topics(cluster, 2, "shop-sums-changelog")
    assert thread.beat()["ActiveTasks"]
    doctor.wait_cleared(cluster, "streams application")


def test_a_reset_deletes_only_internal_topics_and_only_of_an_empty_group(cluster):
    thread = running(cluster)
    reset = f"{TOOL} --reset-offsets --group shop --all-input-topics --to-earliest --execute"
    assert "inactive" in run_line(cluster, f"{reset} --delete-all-internal-topics")
    thread.left()
    assert "not an internal topic" in run_line(cluster, f"{reset} --delete-internal-topic input", code=1)
    assert offsets(cluster)["input-0"][0] == 3 and "shop-sums-changelog" in run_line(cluster, "kafka-topics --list")
    run_line(cluster, f"{reset} --delete-all-internal-topics")
    assert offsets(cluster)["input-0"][0] == 0
    assert run_line(cluster, "kafka-topics --list --exclude-internal").split() == ["input", "narrow"]


def test_a_group_outlives_its_broker_and_moves_with_a_mirror(cluster, make_cluster):
    run_line(cluster, "kafka-configs --alter --entity-type groups --entity-name shop "
                      "--add-config streams.heartbeat.interval.ms=700")
    thread = running(cluster)
    cluster.brokers[0].kill()
    thread.pair = member_of(cluster.start(), "shop").pair
    assert thread.beat()["MemberEpoch"] == thread.epoch and offsets(cluster)["input-0"] == (3, 7, "thread")
    thread.left()

    target = make_cluster()
    run_line(target, f"mirror create m --source {cluster.bootstrap}")
    run_line(target, "mirror promote m --yes --quiet-period 0")
    response = member_of(target, "shop").beat()
    assert response["ActiveTasks"] and response["HeartbeatIntervalMs"] == 700
    assert offsets(target)["input-0"] == (3, 7, "thread")


@pytest.mark.long
def test_a_group_comes_back_with_a_restore(make_cluster, tmp_path):
    store = {"remote.log.storage.system.enable": "true", "vltava.remote.storage.url": tmp_path.as_uri()}
    cluster = make_cluster(**store, **{"vltava.backup.interval.ms": "60000"})
    create_topics(cluster, 2, "input")
    create_topics(cluster, 1, "narrow")
    with cluster.brokers[0].connect() as connection:
        assert wire.produce(connection, "input", 0, wire.record_batch([b"x"] * 10))[0] == "NONE"
    run_line(cluster, "configs set group shop streams.heartbeat.interval.ms=700")
    running(cluster)
    run_line(cluster, "configs set broker default vltava.backup.enable=true")
    wait_for("a backup point", lambda: "\nvltava_backup_age_seconds" in cluster.brokers[0].get("/metrics")[1], 60)
    cluster.brokers[0].kill()

    target = make_cluster(**store)
    run_line(target, "restore")
    thread = member_of(target, "shop")
    assert wait_for("the tasks", lambda: (it := thread.beat())["ActiveTasks"] and it)["HeartbeatIntervalMs"] == 700
    assert offsets(target)["input-0"] == (3, 7, "thread")


def test_a_member_gets_tasks_with_default_settings(new_cluster):
    cluster = new_cluster(1).start()
    create_topics(cluster, 2, "input")
    create_topics(cluster, 1, "narrow")
    thread = member_of(cluster, "shop")
    wait_for("the tasks", lambda: thread.beat()["ActiveTasks"], 60, interval=0.5)


def test_the_protocol_can_be_disabled(new_cluster):
    cluster = new_cluster(1, group_coordinator_rebalance_protocols="classic,consumer").start()
    assert errors(member_of(cluster, "shop").beat()) == {"UNSUPPORTED_VERSION"}


@pytest.mark.long
def test_the_tool_prints_what_kafkas_does(cluster):
    # Kafka's tool asks for the offsets of every task's partition in every input, whether it exists or not.
    run_line(cluster, "kafka-topics --alter --topic narrow --partitions 2")
    threads = [running(cluster, group) for group in ("java", "rust")]

    def compare(options):
        """Each tool gets its own group. The order of lines and the widths of columns are not compared."""
        results = []
        for group, tool in [("java", java_command("org.apache.kafka.tools.streams.StreamsGroupCommand")),
                            ("rust", [binary(), TOOL])]:
            command = [*tool, "--bootstrap-server", cluster.bootstrap, *options.replace("@", group).split()]
            done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
            lines = done.stdout.replace("java", "rust").splitlines()
            results.append((done.returncode, sorted(line.split() for line in lines)))
        assert results[0] == results[1], options

    compare("--list --state")
    for view in ("", "--verbose", "--members", "--members --verbose", "--state", "--state --verbose"):
        compare(f"--describe --group @ {view}")
    compare("--delete --group @")
    compare("--reset-offsets --group @ --all-input-topics --to-latest --execute")
    for thread in threads:
        thread.left()
    compare("--describe --state --group @")
    compare("--reset-offsets --group @ --input-topic input:0 --shift-by 2 --execute")
    assert [offsets(cluster, group)["input-0"][0] for group in ("java", "rust")] == [5, 5]
    compare("--delete-offsets --group @ --all-input-topics")
    compare("--delete --group @ --delete-all-internal-topics")
    assert run_line(cluster, "kafka-topics --list --exclude-internal").split() == ["input", "narrow"]
    assert run_line(cluster, f"{TOOL} --list") == ""
