"""Streams groups: topologies and their topics, reconciliation, offsets, conversions and configs.

The assignors choose differently among equal tasks, so two members share only topologies with one task.
"""

import pytest

from endpoint import GROUP
from intended import assert_all_intended
from resources import Member
from stream_threads import ROLES, internal, subtopology

ENDPOINT = {"Host": "queries.example", "Port": 8080}


@pytest.fixture(autouse=True)
def only_intended_differences(scope):
    yield
    assert_all_intended(scope.pair.mismatches)


def configure(thread, **configs):
    entries = [{"Name": "streams." + name.replace("_", "."), "Value": value} for name, value in configs.items()]
    resource = {"ResourceType": GROUP, "ResourceName": thread.group, "Configs": entries}
    return thread.pair.call("IncrementalAlterConfigs", Resources=[resource])


def with_one_task(scope, instance=None):
    """The source is also the changelog, so the task has state and no topic is missing."""
    topic = scope.new_topic().create(1)
    thread = scope.stream_thread(instance)
    thread.topic = topic
    thread.subtopologies = [subtopology("0", topic.name, StateChangelogTopics=internal(topic.name))]
    return thread


def test_internal_topics_are_derived_and_created(scope):
    pair, two, three = scope.pair, scope.topic().name, scope.new_topic().create(3).name
    configs = [{"Key": "cleanup.policy", "Value": "compact"}]
    for label, fixed, joined in [("derived", 0, []), ("fixed", 4, []), ("copartitioned", 0, [three])]:
        with scope.case(label):
            thread, repartition, changelog = scope.stream_thread(), scope.new_topic(), scope.new_topic()
            thread.subtopologies = [
                subtopology("0", two, RepartitionSinkTopics=[repartition.name]),
                subtopology("1", *joined, RepartitionSourceTopics=internal(repartition.name, Partitions=fixed),
                            StateChangelogTopics=internal(changelog.name, TopicConfigs=configs),
                            CopartitionGroups=[{"SourceTopics": [0] * len(joined), "RepartitionSourceTopics": [0]}]),
            ]
            assert [status["StatusCode"] for status in thread.beat()["Status"]] == [3]
            pair.poll(lambda response: not any(topic["ErrorCode"] for topic in response["Topics"]), "Metadata",
                      Topics=[{"Name": repartition.name}, {"Name": changelog.name}], AllowAutoTopicCreation=False)
            pair.kafka.await_metadata()
            assert thread.beat(UserEndpoint=ENDPOINT)["ActiveTasks"]


def test_topologies_that_cannot_run(scope):
    two, three, absent = scope.topic().name, scope.new_topic().create(3).name, scope.name()
    for label, subtopologies in {
        "missing source": [subtopology("0", two, absent)],
        "not copartitioned": [subtopology("0", two, three, CopartitionGroups=[{"SourceTopics": [0, 1]}])],
        "wrong changelog": [subtopology("0", two, StateChangelogTopics=internal(three))],
        "sized changelog": [subtopology("0", two, StateChangelogTopics=internal(absent, Partitions=2))],
        "wrong fixed count": [subtopology("0", two, RepartitionSourceTopics=internal(absent, Partitions=3),
                                          CopartitionGroups=[{"SourceTopics": [0], "RepartitionSourceTopics": [0]}])],
        "no sink": [subtopology("0", RepartitionSourceTopics=internal(absent))],
        "loop": [subtopology("0", RepartitionSourceTopics=internal(absent), RepartitionSinkTopics=[absent])],
        "no source": [subtopology("0")],
        "pattern": [subtopology("0", SourceTopicRegex=[".*"])],
        "internal source": [subtopology("0", "__consumer_offsets")],
    }.items():
        with scope.case(label):
            thread = scope.stream_thread()
            thread.subtopologies = subtopologies
            assert not thread.beat()["ActiveTasks"]
            scope.pair.call("ListGroups", TypesFilter=["streams"])


def test_a_second_topology(scope):
    for epoch in (0, 1, 2):
        with scope.case(f"another topology of epoch {epoch}"):
            thread = with_one_task(scope).joined()
            thread.other().beat(Topology={"Epoch": epoch, "Subtopologies": [subtopology("1", thread.topic.name)]})


def test_a_standby_takes_over(scope):
    with scope.case("standby"):
        first = with_one_task(scope)
        configure(first, num_standby_replicas="1")
        first.joined(UserEndpoint=ENDPOINT)
        second = first.other().joined(UserEndpoint=ENDPOINT | {"Port": 8081})
        assert second.tasks["StandbyTasks"]
        first.beat()
        first.compare()
        first.left()
        assert second.beat()["ActiveTasks"]


def test_tasks_are_revoked_when_their_topic_is_deleted(scope):
    with scope.case("deleted source"):
        thread = with_one_task(scope).joined()
        scope.pair.require("DeleteTopics", **thread.topic.deletion())
        assert thread.beat()["ActiveTasks"] == []
        thread.compare()
        thread.beat(**dict.fromkeys(ROLES))
        thread.beat()


def test_static_members(scope):
    for leave in (None, -1, -2):
        with scope.case(f"static after leaving with {leave}"):
            first = with_one_task(scope, "instance").joined()
            if leave:
                first.left(leave).compare()
            first.other("successor", "instance").beat()
            first.beat()


def test_shutdown_and_missing_tags_are_statuses(scope):
    with scope.case("statuses"):
        first = with_one_task(scope)
        configure(first, rack_aware_assignment_tags="zone")
        second = first.joined().other().joined(ClientTags=[{"Key": "zone", "Value": "a"}])
        scope.pair.call("StreamsGroupHeartbeat", 0, **first.heartbeat())
        first.beat(MemberEpoch=-1, ShutdownApplication=True)
        assert [status["StatusCode"] for status in second.beat()["Status"]] == [4]
        assert [status["StatusCode"] for status in second.left().other("third").beat()["Status"]] == [6]


def test_the_first_assignment_is_delayed(scope):
    with scope.case("initial delay"):
        thread = scope.stream_thread()
        configure(thread, initial_rebalance_delay_ms="900000")
        assert [status["StatusCode"] for status in thread.beat()["Status"]] == [5]


def test_offsets_need_the_epoch_of_their_task(scope):
    pair = scope.pair
    for sender in ("owner", "other", "stranger"):
        for shift in (-2, -1, 0, 1):
            with scope.case(f"offsets from {sender} at {shift}"):
                owner = with_one_task(scope).joined()
                other = owner.other().joined()
                owner.beat()
                thread = {"owner": owner, "other": other, "stranger": owner.other("stranger")}[sender]
                thread.epoch = owner.epoch + shift
                for version in (8, 9):
                    pair.call("OffsetCommit", version, **thread.commit())
                pair.call("OffsetFetch", 9, Groups=[thread.identity() | {"Topics": None}])
                producer = scope.producer().initialized()
                pair.call("TxnOffsetCommit", **producer.identity() | thread.commit())
                pair.call("EndTxn", **producer.identity(), Committed=True)
                thread.beat()


@pytest.mark.parametrize("is_empty", [False, True])
def test_requests_of_other_group_types(scope, is_empty):
    pair = scope.pair
    for api, version, request in [
        ("JoinGroup", 3, Member.join), ("Heartbeat", None, Member.identity), ("SyncGroup", None, Member.sync),
        ("LeaveGroup", None, Member.leave), ("OffsetCommit", None, Member.commit),
        ("OffsetDelete", None, Member.delete_offset), ("ConsumerGroupHeartbeat", None, Member.first_heartbeat),
        ("DeleteGroups", None, lambda member: {"GroupsNames": [member.group]}),
    ]:
        with scope.case(f"{api} in streams-{'empty' if is_empty else 'stable'}"):
            thread = scope.stream_thread().joined()
            pair.require("OffsetCommit", **thread.commit())
            if is_empty:
                thread.left()
            member = Member(pair, thread.group, thread.topic)
            pair.call(api, version, **request(member))
            member.compare()


def test_only_an_empty_classic_group_becomes_a_streams_group(scope):
    def emptied(member):
        scope.pair.require("LeaveGroup", **member.stable().committed().leave())

    def emptied_consumer(member):
        scope.pair.require("ConsumerGroupHeartbeat", **member.consuming().heartbeat() | {"MemberEpoch": -1})

    for prepare in (Member.committed, Member.stable, Member.consuming, emptied, emptied_consumer):
        with scope.case(f"streams join after {prepare.__name__}"):
            thread = scope.stream_thread()
            prepare(Member(scope.pair, thread.group, thread.topic))
            thread.beat()
            scope.pair.call("DescribeGroups", Groups=[thread.group])


def test_group_configs(scope):
    for name, values in {
        "session_timeout_ms": ["44999", "45000", "3600001"], "heartbeat_interval_ms": ["4999", "15000", "15001"],
        "num_standby_replicas": ["-1", "2", "3"], "assignment_interval_ms": ["0", "15000", "15001"],
        "assignor_name": ["sticky", "range"], "rack_aware_assignment_tags": ["a,b", "a,a"],
        "task_offset_interval_ms": ["14999", "15000"], "acceptable_recovery_lag": ["5"],
        "num_warmup_replicas": ["20", "21"],
    }.items():
        for value in values:
            with scope.case(f"{name}={value}"):
                thread = scope.stream_thread()
                configure(thread, **{name: value})
                thread.beat()
