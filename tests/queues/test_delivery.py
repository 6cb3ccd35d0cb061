"""Timers, sessions, changing topics, quotas and metrics. Times are checked only from below."""

import json
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from compare import errors
from harness.processes import wait_for
from harness.startup import command
from share_group import DEAD_LETTER_TOPIC, ShareGroup, connect, place_topic, require
from shares import ACCEPT, RECORD_LIMIT, REJECT, RELEASE, RENEW, acquired

BACKOFF, MAX_BACKOFF = "vltava.share.redelivery.backoff.ms", "vltava.share.redelivery.backoff.max.ms"
LOCK_DURATION = "share.record.lock.duration.ms"


def test_a_released_record_is_delivered_again_with_default_settings(new_cluster):
    group = ShareGroup(new_cluster(1).start())
    group.produce(b"a")
    member = group.member()
    member.take()
    member.acknowledge(0, RELEASE)
    assert acquired(member.fetch(MaxWaitMs=600_000)) == {0: 2}


def test_the_backoff_doubles_and_its_end_wakes_a_fetch(group):
    group.configure({BACKOFF: "100"})
    group.produce(b"a")
    member = group.member()
    member.take()
    for count, backoff_ms in [(2, 100), (3, 200), (4, 400)]:
        released = time.monotonic()
        member.acknowledge(0, RELEASE)
        assert acquired(member.fetch(MaxWaitMs=600_000)) == {0: count}
        # The broker counts whole milliseconds.
        assert (time.monotonic() - released) * 1000 > backoff_ms - 1


def test_the_backoff_stops_at_its_maximum(make_cluster):
    """Without the maximum, the last delivery would come after years."""
    group = ShareGroup(make_cluster(group_share_delivery_count_limit="40", group_share_max_delivery_count_limit="40"))
    group.configure({BACKOFF: "1", MAX_BACKOFF: "4"})
    group.produce(b"a")
    member = group.member()
    for _ in range(40):
        member.process(RELEASE)
    group.await_details(discarded=1)


def test_a_delayed_record_holds_back_no_other_and_stays_delayed_after_a_restart(make_cluster):
    group = ShareGroup(make_cluster())
    group.configure({BACKOFF: "600000", "share.partition.max.record.locks": "100"})
    group.produce(*[b"a"] * 200)
    group.member().process(RELEASE).process(*[ACCEPT] * 99).process(*[ACCEPT] * 99)
    group.cluster.destroy()
    group.cluster.start()
    group.await_details(delayed=1, waiting=1)
    assert group.member().take() == {199: 1}
    group.await_details(delayed=1, in_flight=1)


def test_delayed_records_use_no_locks_and_a_lower_backoff_ends_their_wait(group):
    group.configure({BACKOFF: "600000", "share.partition.max.record.locks": "100"})
    group.produce(*[b"a"] * 301)
    member = group.member()
    for _ in range(3):
        member.process(*[RELEASE, ACCEPT] * 50)
    member.process(ACCEPT)
    group.await_details(delayed=150)
    group.configure({BACKOFF: "0"})
    assert member.take() == dict.fromkeys(range(0, 200, 2), 2)
    assert member.finds_nothing()


def test_waiting_members_take_turns(group):
    """Each record finds all members waiting. The bound leaves room for threads that are scheduled late."""
    members, finished = [group.member() for _ in range(3)], []

    def work(member):
        while (offset := min(acquired(member.fetch(1, MaxWaitMs=50_000)))) < 60:
            member.acknowledge(offset, ACCEPT)
            finished.append(member)

    with ThreadPoolExecutor(3) as pool:
        workers = pool.map(work, members)
        for offset in range(60):
            group.produce(b"job")
            wait_for("the job", lambda offset=offset: len(finished) > offset, interval=0.005)
            time.sleep(0.02)
        group.produce(*[b"stop"] * 3)
        list(workers)
    counts = [finished.count(member) for member in members]
    assert min(counts) >= 12, counts


@pytest.mark.parametrize("limits", [{"MinBytes": 10_000}, {"MaxRecords": 0}])
def test_a_fetch_that_cannot_take_a_record_holds_back_no_other(group, limits):
    members = [group.member(), group.member()]
    assert all(member.finds_nothing() for member in members)
    _, receive = members[0].begin_fetch(**limits), members[1].begin_fetch(MinBytes=1)
    group.produce(b"a")
    assert acquired(receive()) == {0: 1}


def test_a_reset_waits_for_a_coordinator_that_is_starting(make_cluster):
    """A request can arrive before the broker that FindCoordinator has named knows of `__consumer_offsets`."""
    cluster = make_cluster()
    place_topic(cluster, "jobs")
    request = {"GroupId": "jobs", "Topics": [{"TopicName": "jobs", "Partitions": [{"StartOffset": 0}]}]}
    receive = connect(cluster, cluster.brokers[0]).begin("AlterShareGroupOffsets", 0, request)
    require(cluster, "FindCoordinator", 1, Key="jobs")
    assert not errors(receive())


def test_an_expired_lock_passes_the_record_on(group):
    group.configure({LOCK_DURATION: "300"})
    group.produce(b"a")
    slow, other, started = group.member(), group.member(), time.monotonic()
    slow.take()
    group.configure({LOCK_DURATION: "600000"})
    assert other.take() == {0: 2}
    assert time.monotonic() - started > 0.299
    assert slow.try_acknowledge(0, ACCEPT) == {"INVALID_RECORD_STATE"}
    other.acknowledge(0, ACCEPT)
    group.await_details()


def test_a_renewal_restarts_the_lock(group):
    """The new duration is the shorter one, so the renewal cannot come too late."""
    group.produce(b"a", b"b")
    member = group.member()
    member.take()
    group.configure({LOCK_DURATION: "100"})
    member.acknowledge(1, RENEW)
    assert group.member().take() == {1: 2}


def test_a_silent_member_leaves_the_group(group):
    group.configure({"share.session.timeout.ms": "200", "share.heartbeat.interval.ms": "50"})
    assert group.heartbeat()["HeartbeatIntervalMs"] == 50
    wait_for("an empty group", lambda: "Empty" == require(
        group.cluster, "ShareGroupDescribe", 1, GroupIds=[group.name])["Groups"][0]["GroupState"])


def test_a_record_that_crashes_its_consumers_reaches_the_limit_alone(group):
    group.produce(b"poison", b"b", b"c", b"d")
    for count in range(1, 6):
        member = group.member()
        assert member.take()[0] == count
        member.endpoint.disconnect()
        wait_for("the release", lambda: (now := group.details()) and not now.in_flight)
    group.await_details(discarded=1, waiting=3)


def test_a_disconnect_during_a_fetch_releases_the_records(group):
    group.produce(b"a")
    member = group.member()
    member.take()
    (connection,) = member.endpoint.idle
    member.begin_fetch()
    connection.socket.close()
    assert group.member().take() == {0: 2}


def test_the_fetches_of_disconnected_members_cost_no_delivery(group):
    for member in [group.member() for _ in range(5)]:
        assert member.finds_nothing()
        (connection,) = member.endpoint.idle
        receive = member.begin_fetch()
        connection.socket.shutdown(socket.SHUT_WR)
        assert receive()["Responses"] == []
    group.produce(b"a")
    assert group.member().take() == {0: 1}


def test_an_acknowledgement_between_a_fetch_and_a_disconnect_is_applied(group):
    group.produce(b"a", b"b")
    member = group.member()
    member.take()
    (connection,) = member.endpoint.idle
    member.begin_fetch()
    member.endpoint.idle.append(connection)
    partition = {"AcknowledgementBatches": [{"FirstOffset": 0, "LastOffset": 0, "AcknowledgeTypes": [ACCEPT]}]}
    member.begin_fetch(Topics=[{"TopicId": group.topic_id, "Partitions": [partition]}])
    connection.socket.shutdown(socket.SHUT_WR)
    assert group.member().take() == {1: 2}


def test_the_old_connection_does_not_end_a_replaced_session(group):
    group.produce(b"a", b"b")
    old, new = group.member(), group.member()
    new.id = old.id
    assert (old.take(1), new.take(1)) == ({0: 1}, {1: 1})
    old.endpoint.disconnect()
    assert group.member().finds_nothing()
    new.acknowledge(0, ACCEPT, ACCEPT)


def test_limits_of_sessions_and_members(make_cluster):
    group = ShareGroup(make_cluster(group_share_max_share_sessions="2", group_share_max_size="1"))
    first, second, third = (group.member() for _ in range(3))
    assert first.finds_nothing() and second.finds_nothing()
    assert errors(third.fetch()) == {"SHARE_SESSION_LIMIT_REACHED"}
    first.close()
    assert third.finds_nothing()
    second.endpoint.disconnect()
    wait_for("a free session", first.finds_nothing)

    partitions = [{"PartitionIndex": index} for index in range(20_001)]
    too_many = first.fetch(Topics=[{"TopicId": group.topic_id, "Partitions": partitions}])
    assert errors(too_many) == {"SHARE_SESSION_LIMIT_REACHED"}
    assert first.finds_nothing()

    group.heartbeat()
    join = {"GroupId": group.name, "MemberId": "second", "SubscribedTopicNames": [group.name]}
    assert errors(first.endpoint.call("ShareGroupHeartbeat", 1, **join)) == {"GROUP_MAX_SIZE_REACHED"}


def test_a_new_group_starts_at_the_end_and_an_added_partition_at_0(group):
    require(group.cluster, "DeleteGroups", 2, GroupsNames=[group.name])
    group.produce(b"old")
    epoch, member = group.heartbeat()["MemberEpoch"], group.member()
    assert member.finds_nothing()
    group.await_details()
    group.produce(b"new")
    assert member.take() == {1: 1}

    require(group.cluster, "CreatePartitions", 3, Topics=[{"Name": group.name, "Count": 2, "Assignments": None}])
    group.produce(b"early", partition=1)
    assert group.heartbeat(epoch)["Assignment"]["TopicPartitions"][0]["Partitions"] == [0, 1]
    assert group.member(1).take() == {0: 1}


def test_a_deleted_topic_leaves_no_state_for_its_successor(group):
    group.configure({"share.auto.offset.reset": "earliest"})
    group.produce(b"a", b"b")
    epoch, member = group.heartbeat()["MemberEpoch"], group.member().process(ACCEPT)
    member.take()
    require(group.cluster, "DeleteTopics", 5, TopicNames=[group.name])
    assert member.try_acknowledge(1, ACCEPT) == errors(member.fetch()) == {"UNKNOWN_TOPIC_ID"}
    response = group.heartbeat(epoch)
    assert response["Assignment"] == {"TopicPartitions": []}

    group.topic_id = place_topic(group.cluster, group.name)
    group.produce(b"c")
    assert group.heartbeat(response["MemberEpoch"])["Assignment"]["TopicPartitions"][0]["TopicId"] == group.topic_id
    assert member.take() == {0: 1}


def test_released_records_count_as_deleted_without_another_fetch(group):
    group.produce(b"a", b"b", b"c")
    group.member().process(RELEASE, RELEASE, RELEASE).close()
    group.delete_records(before=2)
    group.await_details(deleted=2, waiting=1)


def test_deleted_records_are_counted_and_held_ones_can_still_be_accepted(group):
    group.produce(*[b"a"] * 6)
    member = group.member()
    member.take(2)
    group.delete_records(before=4)
    member.acknowledge(0, ACCEPT, RELEASE)
    assert member.take() == {4: 1, 5: 1}
    group.await_details(deleted=3, in_flight=2)


@pytest.mark.parametrize("api", ["AlterShareGroupOffsets", "DeleteShareGroupOffsets", "DeleteGroups"])
def test_a_leader_with_a_cached_state_sees_a_reset(group, api):
    group.configure({"share.auto.offset.reset": "earliest"})
    group.produce(b"a", b"b", b"c")
    # This session keeps the state loaded, although its member is not in the group.
    stale = group.member().process(ACCEPT, RELEASE)
    assert stale.take(1) == {1: 2}
    topics = [{"TopicName": group.name, "Partitions": [{"StartOffset": 0}]}]
    require(group.cluster, api, 0, GroupId=group.name, GroupsNames=[group.name], Topics=topics)
    group.heartbeat()
    assert group.member().take() == {0: 1, 1: 1, 2: 1}
    assert stale.try_acknowledge(1, ACCEPT) == {"INVALID_RECORD_STATE"}


def test_a_fetch_quota_throttles_and_costs_no_delivery(group):
    entity = [{"EntityType": "client-id", "EntityName": group.name}]
    quota = {"Entity": entity, "Ops": [{"Key": "consumer_byte_rate", "Value": 100}]}
    require(group.cluster, "AlterClientQuotas", 1, Entries=[quota])
    group.produce(bytes(20_000))
    group.produce(b"b")
    member = group.member()
    assert member.take(1) == {0: 1}
    throttled = member.fetch()
    assert throttled["ThrottleTimeMs"] > 0 and not acquired(throttled)
    assert acquired(group.member().fetch(ClientId="unlimited", MaxWaitMs=30_000)) == {1: 1}


def test_members_that_wait_together_do_not_all_spend_the_same_credit(group):
    entity = [{"EntityType": "client-id", "EntityName": group.name}]
    quota = {"Entity": entity, "Ops": [{"Key": "consumer_byte_rate", "Value": 500}]}
    require(group.cluster, "AlterClientQuotas", 1, Entries=[quota])
    members = [group.member() for _ in range(3)]
    assert all(member.finds_nothing() for member in members)
    waiting = [member.begin_fetch(ClientId=group.name, ShareAcquireMode=RECORD_LIMIT) for member in members]
    group.produce(*[bytes(20_000)] * 3)
    responses = [receive() for receive in waiting]
    outcomes = sorted((len(acquired(response)), response["ThrottleTimeMs"] > 0) for response in responses)
    assert outcomes == [(0, True), (0, True), (1, False)]


def test_metrics_account_for_every_record(make_cluster):
    group, produced = ShareGroup(make_cluster()), time.time()
    group.configure({BACKOFF: "600000"})
    group.produce(*[b"a"] * 28)
    group.delete_records(before=1)
    member = group.member().process(*[REJECT] * 2)
    group.create_target()
    group.copy_dead_letters()
    member.process(*[REJECT] * 3)
    group.await_details(deleted=1, discarded=2, dead_lettered=3, waiting=22)
    require(group.cluster, "DeleteTopics", 5, TopicNames=[group.target])
    member.process(*[REJECT] * 4).process(*[RELEASE] * 5).take(6)

    def metrics():
        series = r'(?m)^vltava_share_(\w+)(?:{group="jobs",topic="jobs",partition="0"})? (\S+)$'
        return {name: float(value) for name, value in re.findall(series, group.cluster.brokers[0].get("/metrics")[1])}

    expected = {
        "deleted_records_total": 1, "discarded_records_total": 2, "dead_letters_total": 3, "pending_dead_letters": 4,
        "delayed_records": 5, "in_flight_records": 6, "waiting_records": 7, "dead_letters_blocked": 1,
        "unknown_partitions": 0, "sessions": 1, "partitions": 1,
    }
    wait_for("the counts", lambda: expected.items() <= metrics().items(), interval=0.2)
    assert 0 < metrics()["oldest_record_seconds"] <= time.time() - produced + 0.001
    of_topic = group.cluster.brokers[0].metric('vltava_share_topic_oldest_record_seconds{group="jobs",topic="jobs"}')
    assert 0 < of_topic <= time.time() - produced + 0.001
    member.close()
    group.configure({DEAD_LETTER_TOPIC: ""})
    require(group.cluster, "DeleteGroups", 2, GroupsNames=[group.name])
    wait_for("the series to end", lambda: set(metrics()) == {"unknown_partitions", "sessions", "partitions"})
    assert metrics()["sessions"] == metrics()["unknown_partitions"] == 0
    wait_for("the share partition to be unloaded", lambda: metrics()["partitions"] == 0, interval=0.2)


def test_a_mirrors_dry_run_says_that_a_share_group_is_copied(group, make_cluster):
    line = f"mirror create old --source {group.cluster.bootstrap} --dry-run --output json"
    rows = json.loads(command(make_cluster().brokers[0], *line.split()))
    assert ("share group", group.name, True) in [(row["kind"], row["name"], row["carries_over"]) for row in rows]
