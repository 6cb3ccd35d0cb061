"""Both clusters have Kafka's StandardAuthorizer. Every advertised API is denied and allowed in each of its versions."""

from dataclasses import replace
from itertools import chain

import pytest

from batches import batch
from boundaries import boundaries
from compare import errors
from examples import EXAMPLES
from harness.kafka import KafkaCluster
from harness.processes import Cluster, wait_for
from intended import assert_all_intended
from pair import SETTINGS, Pair
from resources import TIMEOUT_MS, Member, Topic
from shares import acquired
from users import DENY, LITERAL, PREFIXED, Users, acl, secure, user_with

#: The permissions that an example needs, all of them. "|" separates alternatives. An API's entry covers its variants.
NEEDS = {
    "Produce": "Write.Topic",
    "Produce/transactional": "Write.Topic Write.TransactionalId",
    "Fetch": "Read.Topic",
    "ListOffsets": "Describe.Topic",
    "OffsetForLeaderEpoch": "Describe.Topic | ClusterAction.Cluster",
    "DeleteRecords": "Delete.Topic",
    "DescribeProducers": "Read.Topic",
    "Metadata": "Describe.Topic",
    "DescribeTopicPartitions": "Describe.Topic",
    "CreateTopics": "Create.Topic | Create.Cluster | Create.Topic DescribeConfigs.Topic",
    "CreatePartitions": "Alter.Topic",
    "DeleteTopics": "Delete.Topic | Delete.Cluster",
    "ElectLeaders": "Alter.Cluster",
    "AlterPartitionReassignments": "Alter.Cluster",
    "ListPartitionReassignments": "Describe.Cluster",
    "AlterReplicaLogDirs": "Alter.Cluster",
    "DescribeLogDirs": "Describe.Cluster",
    "DescribeConfigs": "DescribeConfigs.Topic",
    "AlterConfigs": "AlterConfigs.Topic",
    "IncrementalAlterConfigs": "AlterConfigs.Topic",
    "IncrementalAlterConfigs/group": "AlterConfigs.Group",
    "IncrementalAlterConfigs/broker": "AlterConfigs.Cluster",
    "IncrementalAlterConfigs/logger": "AlterConfigs.Cluster",
    "ListConfigResources": "DescribeConfigs.Cluster",
    "ApiVersions": "",
    "DescribeCluster": "",
    "DescribeQuorum": "Describe.Cluster",
    "UnregisterBroker": "Alter.Cluster",
    "UnregisterController": "Alter.Cluster",
    "AddRaftVoter": "Alter.Cluster",
    "RemoveRaftVoter": "Alter.Cluster",
    "UpdateFeatures": "Alter.Cluster",
    "FindCoordinator": "Describe.Group",
    "JoinGroup": "Read.Group",
    "SyncGroup": "Read.Group",
    "Heartbeat": "Read.Group",
    "LeaveGroup": "Read.Group",
    "OffsetCommit": "Read.Group Read.Topic",
    "OffsetFetch": "Describe.Group Describe.Topic",
    "OffsetDelete": "Delete.Group Read.Topic",
    "DescribeGroups": "Describe.Group",
    "DeleteGroups": "Delete.Group",
    "ListGroups": "Describe.Group | Describe.Cluster",
    "ConsumerGroupHeartbeat": "Read.Group Describe.Topic",
    "ConsumerGroupHeartbeat/again": "Read.Group",
    "ConsumerGroupDescribe": "Describe.Group Describe.Topic",
    "ShareGroupHeartbeat": "Read.Group Describe.Topic",
    "ShareGroupHeartbeat/again": "Read.Group",
    "ShareGroupDescribe": "Describe.Group Describe.Topic",
    "ShareFetch": "Read.Group Read.Topic",
    "ShareAcknowledge": "Read.Group Read.Topic",
    "DescribeShareGroupOffsets": "Describe.Group Describe.Topic",
    "AlterShareGroupOffsets": "Read.Group Read.Topic",
    "DeleteShareGroupOffsets": "Delete.Group Read.Topic",
    "StreamsGroupHeartbeat": "Read.Group Describe.Topic",
    "StreamsGroupHeartbeat/again": "Read.Group",
    "StreamsGroupDescribe": "Describe.Group Describe.Topic",
    "InitProducerId": "Write.Topic | IdempotentWrite.Cluster",
    "InitProducerId/again": "Write.TransactionalId",
    "AddPartitionsToTxn": "Write.TransactionalId Write.Topic",
    "AddPartitionsToTxn v4+": "ClusterAction.Cluster",
    "AddOffsetsToTxn": "Write.TransactionalId Read.Group",
    "TxnOffsetCommit": "Write.TransactionalId Read.Group Read.Topic",
    "EndTxn": "Write.TransactionalId",
    "WriteTxnMarkers": "Alter.Cluster | ClusterAction.Cluster",
    "DescribeTransactions": "Describe.TransactionalId",
    "ListTransactions": "Describe.TransactionalId",
    "CreateAcls": "Alter.Cluster",
    "DeleteAcls": "Alter.Cluster",
    "DescribeAcls": "Describe.Cluster",
    "AlterClientQuotas": "AlterConfigs.Cluster",
    "DescribeClientQuotas": "DescribeConfigs.Cluster",
    "AlterUserScramCredentials": "Alter.Cluster",
    "DescribeUserScramCredentials": "Describe.Cluster",
    "CreateDelegationToken": "",
    "RenewDelegationToken": "",
    "ExpireDelegationToken": "",
    "DescribeDelegationToken": "",
    "SaslHandshake": "",
    "SaslAuthenticate": "",
}

#: These report a denial by leaving the array empty.
FILTERED = {"ListGroups": "Groups", "ListTransactions": "TransactionStates", "DescribeLogDirs": "Results"}

#: Has what a test grants it, on that test's resources.
GUEST = "guest"
#: May describe everything and do nothing else.
OBSERVER = [f"Describe.{resource_type}" for resource_type in ("Topic", "Group", "Cluster", "TransactionalId")]


def alternatives(needs: str) -> list[set[str]]:
    return [set(alternative.split()) for alternative in needs.split("|")]


def insufficient(needs: str) -> list[set[str]]:
    """No permission, and the first alternative with each permission missing in turn."""
    first = alternatives(needs)[0]
    return [set()] * (len(first) > 1) + [first - {missing} for missing in sorted(first)]


PERMISSIONS = {
    user_with(permissions): permissions
    for permissions in [set(OBSERVER), *chain(*map(alternatives, NEEDS.values()), *map(insufficient, NEEDS.values()))]
}


@pytest.fixture(scope="module")
def users(tmp_path_factory):
    clusters = [kind(tmp_path_factory.mktemp("authorizer"), 1, **SETTINGS) for kind in (KafkaCluster, Cluster)]
    try:
        ports = [secure(cluster, [GUEST, *PERMISSIONS]) for cluster in clusters]
        pair = Pair(*(cluster.start() for cluster in clusters))
        for side in pair.sides:
            side.await_ready()
        pair.require("CreateAcls", Creations=[acl(user, each) for user in PERMISSIONS for each in PERMISSIONS[user]])
        yield Users(pair, ports)
    finally:
        for cluster in clusters:
            cluster.destroy()


@pytest.fixture
def pair(users):
    return users.pair


def is_denied(api, response):
    if api in FILTERED:
        return not response[FILTERED[api]]
    if api == "CreateTopics":
        # A created topic whose configs are withheld is no denial.
        response = [topic | {"TopicConfigErrorCode": 0} for topic in response["Topics"]]
    return any(error.endswith("AUTHORIZATION_FAILED") for error in errors(response))


def stored(pair):
    """The end of Vltava's metadata log and the size of each partition, the coordinators' included."""
    quorum = pair.vltava.call("DescribeQuorum", 0, **EXAMPLES["DescribeQuorum"](None))
    directories = pair.vltava.call("DescribeLogDirs", 1, Topics=None)["Results"]
    sizes = {
        (topic["Name"], partition["PartitionIndex"]): partition["PartitionSize"]
        for directory in directories for topic in directory["Topics"] for partition in topic["Partitions"]
    }
    return quorum["Topics"][0]["Partitions"][0]["HighWatermark"], sizes


def grant(scope, *entries):
    """Each entry is the arguments of `acl` for the guest."""
    scope.pair.require("CreateAcls", Creations=[acl(GUEST, *entry) for entry in entries])


def test_every_advertised_api_has_its_permissions_listed(pair):
    assert set(pair.versions) == {key for key in NEEDS if key.isalpha()}
    assert {api for api in pair.versions if NEEDS[api]} <= {example.partition("/")[0] for example in EXAMPLES}


#: The logins have tests of their own, and a fetch session serves only the user who opened it.
SENT = [example for example in EXAMPLES if not example.startswith(("Sasl", "Fetch/incremental"))]


@pytest.mark.long(except_ids=["Produce", "Fetch", "Metadata", "CreateTopics", "OffsetCommit", "JoinGroup"])
@pytest.mark.parametrize("example", SENT)
def test_denied_and_allowed(scope, users, choose_versions, example):
    pair, api = scope.pair, example.partition("/")[0]
    # DeleteTopics has ids only in its newest version.
    for version in pair.versions[api][-1 if example == "DeleteTopics/id" else 0:]:
        needs = NEEDS.get(example, NEEDS[api])
        needs = NEEDS.get(f"{api} v4+", needs) if version >= 4 else needs
        first, *others = map(user_with, alternatives(needs))
        with scope.case(f"{example} valid"):
            request = EXAMPLES[example](scope)
            before = stored(pair)
            for user in map(user_with, insufficient(needs)):
                assert is_denied(api, users[user].call(api, version, **request)), f"v{version} as {user}"
            # The response must not reveal whether a resource exists.
            for boundary in boundaries(api, version):
                if needs and boundary.name == "unknown":
                    pair.label = f"{example} {boundary}"
                    users["nobody"].call(api, version, **boundary.apply(request, scope.name()))
            assert stored(pair) == before, f"a denied request of v{version} has changed something"
            pair.label = f"{example} valid"
            if "ShareSessionEpoch" in request:
                # The request that was denied only the topic has used an epoch.
                request["ShareSessionEpoch"] += 1
            assert not is_denied(api, users[first].call(api, version, **request)), f"v{version} as {first}"
        for user in others:
            if version in choose_versions(f"{example} {user}", pair.versions[api]):
                with scope.case(f"{example} valid"):
                    assert not is_denied(api, users[user].call(api, version, **EXAMPLES[example](scope))), user
    assert_all_intended(pair.mismatches)


def test_internal_topics_are_created_with_the_permissions_of_a_member(scope, users):
    with scope.case("internal topic"):
        thread, changelog = scope.stream_thread(), scope.new_topic()
        thread.pair = users[GUEST]
        thread.subtopologies[0]["StateChangelogTopics"] = changelog.entry()
        grant(scope, ("Read.Group", thread.group), ("Describe.Topic", thread.topic.name))
        assert errors(thread.beat()) == {"TOPIC_AUTHORIZATION_FAILED"}
        grant(scope, ("Describe.Topic", changelog.name))
        thread.beat()
        (status,) = thread.pair.vltava.call("StreamsGroupHeartbeat", 1, **thread.heartbeat())["Status"]
        assert f"Unauthorized to CREATE on topics {changelog.name}" in status["StatusDetail"]
        changelog.compare_metadata()
        grant(scope, ("Create.Topic", changelog.name))
        thread.beat()
        scope.pair.poll(lambda response: not errors(response), "Metadata", Topics=[{"Name": changelog.name}],
                        AllowAutoTopicCreation=False)
        scope.pair.kafka.await_metadata()
    assert_all_intended(scope.pair.mismatches)


def test_a_delegation_token_for_another_owner_needs_a_permission(scope, users):
    owner = scope.name()
    grant(scope, ("CreateTokens.User", f"User:{owner}"))
    for user, name, renewer_type, expected in [
        ("nobody", owner, "User", "DELEGATION_TOKEN_AUTHORIZATION_FAILED"),
        ("nobody", "nobody", "User", "DELEGATION_TOKEN_AUTH_DISABLED"),
        ("nobody", "", "Group", "INVALID_PRINCIPAL_TYPE"),
        (GUEST, owner, "User", "DELEGATION_TOKEN_AUTH_DISABLED"),
    ]:
        with scope.case(f"token for {name!r}"):
            renewers = [{"PrincipalType": renewer_type, "PrincipalName": "renewer"}]
            request = {"OwnerPrincipalType": "User", "OwnerPrincipalName": name, "Renewers": renewers}
            assert errors(users[user].call("CreateDelegationToken", **request)) == {expected}
    assert_all_intended(scope.pair.mismatches)


def test_describe_reveals_existence_and_allows_no_more(scope, users):
    pair, topic, missing = scope.pair, scope.topic(), Topic(scope.pair, scope.name())
    with scope.case("observer"):
        observer, before = users[user_with(OBSERVER)], stored(pair)
        for each in (topic, missing):
            observer.call("DeleteTopics", **each.deletion())
            observer.call("DeleteTopics", Topics=[{"TopicId": each.id}], TimeoutMs=TIMEOUT_MS)
            observer.call("Produce", 12, **each.produce(batch()))
            observer.call("Fetch", 12, **each.fetch())
            for create in (False, True):
                observer.call("Metadata", Topics=[{"Name": each.name}], AllowAutoTopicCreation=create,
                              IncludeTopicAuthorizedOperations=True)
        users["nobody"].call("DeleteTopics", Topics=[{"Name": topic.name}, {"TopicId": topic.id}], TimeoutMs=TIMEOUT_MS)
        users["nobody"].call("Produce", **topic.produce(batch()) | {"Acks": 0})
        for key_type in (0, 1, 2):
            users["nobody"].call("FindCoordinator", KeyType=key_type, CoordinatorKeys=["a", "b"])
        for resource_type, name in ((4, "1"), (4, ""), (8, "1"), (16, "metrics"), (32, "group")):
            resources = [{"ResourceType": resource_type, "ResourceName": name}]
            assert is_denied("DescribeConfigs", observer.call("DescribeConfigs", Resources=resources))
            assert is_denied("IncrementalAlterConfigs", observer.call("IncrementalAlterConfigs", Resources=resources))
        assert stored(pair) == before
        # Both parts of `stored` notice a change.
        scope.new_topic().create(1).fill()
        assert all(now != then for now, then in zip(stored(pair), before, strict=True))
    assert_all_intended(pair.mismatches)


def test_each_topic_of_a_request_is_decided_alone(scope, users):
    pair = scope.pair
    with scope.case("mixed"):
        allowed, denied = (scope.new_topic().create().fill() for _ in range(2))
        member, producer = scope.member(), scope.producer().initialized()
        grant(scope, ("All.Topic", pair.prefix, PREFIXED), ("All.Topic", denied.name, LITERAL, DENY),
              ("All.Group", member.group), ("All.TransactionalId", producer.name))
        guest = users[GUEST]

        def both(api, make, array="Topics", version=None):
            request = make(allowed) | {array: make(denied)[array] + make(allowed)[array]}
            assert "TOPIC_AUTHORIZATION_FAILED" in errors(guest.call(api, version, **request)), api

        both("Produce", lambda topic: topic.produce(batch()), "TopicData")
        both("Fetch", Topic.fetch)
        both("ListOffsets", lambda topic: topic.list_offsets(-1))
        both("Metadata", lambda topic: {"Topics": [{"TopicId": topic.id, "Name": None}]})
        both("DescribeTopicPartitions", lambda topic: {"Topics": topic.entry()})
        both("DeleteRecords", lambda topic: {"Topics": topic.partition(Offset=1), "TimeoutMs": TIMEOUT_MS})
        both("CreatePartitions",
             lambda topic: {"Topics": topic.entry(Count=3, Assignments=None), "TimeoutMs": TIMEOUT_MS})
        both("OffsetCommit", lambda topic: Member(pair, member.group, topic).commit())
        both("AddPartitionsToTxn", lambda topic: replace(producer, topic=topic).add_partition(), "V3AndBelowTopics", 3)

        # Listings leave the denied topic out.
        Member(pair, member.group, denied).committed()
        for topic in (allowed, denied):
            replace(producer, topic=topic).written()
        for api, request in {
            "Metadata": {"Topics": None},
            "DescribeTopicPartitions": {},
            "OffsetFetch": {"Groups": [{"GroupId": member.group, "Topics": None}]},
            "DescribeTransactions": {"TransactionalIds": [producer.name]},
        }.items():
            response = str(guest.call(api, min(9, pair.versions[api][-1]), **request))
            assert repr(allowed.name) in response and repr(denied.name) not in response, api
        producer.ended(commit=True)

        both("OffsetDelete", lambda topic: Member(pair, member.group, topic).delete_offset())
        for topic in (allowed, denied):
            topic.compare()
        both("DeleteTopics", Topic.deletion)
    assert_all_intended(pair.mismatches)


def test_authorized_operations(scope, users):
    with scope.case("operations"):
        classic, consumer = scope.member().stable(), scope.member().consuming()
        worker = scope.worker().positioned().joined()
        topics = [{"Name": scope.topic().name}]
        names = [user_with(OBSERVER), "nobody", "Alter.Cluster", "Read.Group-Read.Topic", "Delete.Group-Read.Topic"]
        for user in map(users.__getitem__, names):
            user.call("Metadata", 10, Topics=topics, IncludeTopicAuthorizedOperations=True,
                      IncludeClusterAuthorizedOperations=True)
            user.call("DescribeCluster", IncludeClusterAuthorizedOperations=True)
            user.call("DescribeGroups", Groups=[classic.group], IncludeAuthorizedOperations=True)
            user.call("ConsumerGroupDescribe", GroupIds=[consumer.group], IncludeAuthorizedOperations=True)
            user.call("ShareGroupDescribe", GroupIds=[worker.group], IncludeAuthorizedOperations=True)
    assert_all_intended(scope.pair.mismatches)


def test_automatic_creation_needs_create(scope, users):
    allowed, denied = scope.name(), scope.name()
    grant(scope, ("Describe.Topic", scope.pair.prefix, PREFIXED), ("Create.Topic", allowed))
    for side in users[GUEST].sides:
        side.poll(lambda response: not errors(response), "Metadata", 4, Topics=[{"Name": allowed}])
        assert errors(side.call("Metadata", 4, Topics=[{"Name": denied}])) == {"TOPIC_AUTHORIZATION_FAILED"}
    assert Topic(scope.pair, denied).compare_metadata() == 0


def test_a_fetch_session_follows_the_acls_and_serves_no_other_user(scope, users):
    pair = scope.pair
    with scope.case("session"):
        topic = scope.topic()
        grant(scope, ("Read.Topic", topic.name))
        session = users[GUEST].require("Fetch", **topic.fetch(), SessionEpoch=0)["SessionId"]
        request = pair.ids.translate({"SessionId": session, "SessionEpoch": 1})
        stolen = users["Read.Topic"].vltava.call("Fetch", 16, **request)
        assert errors(stolen) == {"FETCH_SESSION_ID_NOT_FOUND"}
        pair.require("DeleteAcls", Filters=[acl(GUEST, "Read.Topic", topic.name)])
        assert is_denied("Fetch", users[GUEST].call("Fetch", SessionId=session, SessionEpoch=1))
        grant(scope, ("Read.Topic", topic.name))
        assert users[GUEST].require("Fetch", SessionId=session, SessionEpoch=2)["Responses"]
    assert_all_intended(pair.mismatches)


def test_a_waiting_fetch_gets_no_records_after_its_permission_is_revoked(scope, users):
    """Kafka authorizes a fetch only before it waits."""
    topic = scope.topic()
    grant(scope, ("Read.Topic", topic.name))
    request = scope.pair.ids.translate(topic.fetch(topic.offset(-1)) | {"MaxWaitMs": TIMEOUT_MS, "MinBytes": 1})
    receive = users[GUEST].vltava.begin("Fetch", 12, request)
    scope.pair.require("DeleteAcls", Filters=[acl(GUEST, "Read.Topic", topic.name)])
    topic.fill()
    assert errors(receive()) == {"TOPIC_AUTHORIZATION_FAILED"}


def test_a_share_session_follows_the_acls(scope, users):
    pair = scope.pair
    with scope.case("share session"):
        worker = replace(scope.worker().positioned(), pair=users[GUEST])
        permission = ("Read.Topic", worker.topic.name)
        grant(scope, ("Read.Group", worker.group), permission)
        worker.holding()
        pair.require("DeleteAcls", Filters=[acl(GUEST, *permission)])
        assert is_denied("ShareFetch", worker.send("ShareFetch", worker.fetch(), Topics=[]))
        listed = worker.pair.require("DescribeShareGroupOffsets", Groups=[{"GroupId": worker.group, "Topics": None}])
        assert not listed["Groups"][0]["Topics"]
        grant(scope, permission)
        assert worker.take(Topics=[]) == {2: 1, 3: 1}

        # Kafka authorizes a fetch only before it waits.
        request = pair.ids.translate(worker.fetch() | {"MaxWaitMs": TIMEOUT_MS})
        receive = worker.pair.vltava.begin("ShareFetch", 2, request)
        pair.require("DeleteAcls", Filters=[acl(GUEST, *permission)])
        worker.topic.fill()
        assert not acquired(receive())
    assert_all_intended(pair.mismatches)


def test_a_pattern_matches_only_topics_that_the_member_may_describe(scope, users):
    pair, group = scope.pair, scope.name()
    visible, hidden = (Topic(pair, scope.name()).create(1) for _ in range(2))
    grant(scope, ("Read.Group", group), ("Describe.Topic", visible.name))
    join = Member(pair, group, visible).first_heartbeat()
    join |= {"SubscribedTopicNames": [], "SubscribedTopicRegex": pair.prefix + ".*"}

    def assigned(side):
        """Joining again gives the whole assignment. Kafka resolves the pattern a moment after the first join."""
        response = side.call("ConsumerGroupHeartbeat", 1, **join)
        return {topic["TopicId"] for topic in response["Assignment"]["TopicPartitions"]}

    guest = users[GUEST]
    assert wait_for("an assignment", lambda: assigned(guest.kafka)) == {visible.id}
    assert assigned(guest.vltava) == {pair.ids.translate(visible.id, "TopicId")}
    # Kafka notices a new ACL only at its next periodic refresh.
    grant(scope, ("Describe.Topic", hidden.name))
    assert assigned(guest.vltava) == {pair.ids.translate(topic.id, "TopicId") for topic in (visible, hidden)}
