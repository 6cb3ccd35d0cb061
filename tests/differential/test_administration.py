"""Administrative requests that one changed field does not reach."""

import itertools

from batches import batch
from endpoint import BROKER, CLIENT_METRICS, GROUP
from intended import assert_all_intended
from resources import TIMEOUT_MS, Producer, Topic

CONFIG_CHANGES = {
    BROKER: [
        "log.retention.ms=5000", "log.retention.ms=soon", "log.segment.bytes=1", "log.cleanup.policy=compact",
        "node.id=5", "custom.name=1", "min.insync.replicas=2",
    ],
    CLIENT_METRICS: [
        "interval.ms=99", "interval.ms=100", "interval.ms=3600001", "interval.ms=soon", "metrics=a,b",
        "match=client_id=a.*", "match=colour=red", "match=client_id", "colour=red",
    ],
    GROUP: [
        "consumer.session.timeout.ms=50000", "consumer.session.timeout.ms=44999",
        "consumer.heartbeat.interval.ms=15001", "colour=red",
    ],
}


def test_configs_of_other_resources_than_topics(scope):
    for kind, changes in CONFIG_CHANGES.items():
        for change in changes:
            name, _, value = change.partition("=")
            for resource_name in ("", "1", "7"):
                with scope.case(f"{change} on resource {kind} {resource_name!r}"):
                    configs = [{"Name": name, "Value": value}]
                    resource = {"ResourceType": kind, "ResourceName": resource_name, "Configs": configs}
                    scope.pair.call("IncrementalAlterConfigs", Resources=[resource], ValidateOnly=True)
    assert_all_intended(scope.pair.mismatches)


def test_feature_updates(scope):
    features = ["transaction.version", "group.version", "share.version", "eligible.leader.replicas.version", "colour"]
    for feature in features:
        for level in range(4):
            for upgrade_type in (1, 2, 3):
                with scope.case(f"{feature}={level} type {upgrade_type}"):
                    update = {"Feature": feature, "MaxVersionLevel": level, "UpgradeType": upgrade_type}
                    scope.pair.call("UpdateFeatures", 1, FeatureUpdates=[update], ValidateOnly=True)
    assert_all_intended(scope.pair.mismatches)


def test_quota_filters(scope):
    name = scope.name()
    absent = object()
    entities = [
        [{"EntityType": kind, "EntityName": each} for kind, each in zip(("user", "client-id"), names, strict=True)
         if each is not absent]
        for names in itertools.product((name, None, absent), repeat=2) if name in names
    ]
    ops = [{"Key": "consumer_byte_rate", "Value": 1024.0}]
    scope.pair.require("AlterClientQuotas", Entries=[{"Entity": entity, "Ops": ops} for entity in entities])

    def described(side, **request):
        entries = side.call("DescribeClientQuotas", 1, **request)["Entries"]
        found = [{part["EntityType"]: part["EntityName"] for part in entry["Entity"]} for entry in entries]
        return {frozenset(entity.items()) for entity in found if name in entity.values()}

    assert len(described(scope.pair.vltava)) == len(entities)
    matches = [{"MatchType": 0, "Match": name}, {"MatchType": 1, "Match": None}, {"MatchType": 2, "Match": None}, None]
    for user, client, strict in itertools.product(matches, matches, (False, True)):
        components = [match | {"EntityType": kind} for kind, match in (("user", user), ("client-id", client)) if match]
        kafka, vltava = (described(side, Components=components, Strict=strict) for side in scope.pair.sides)
        assert kafka == vltava, (components, strict)


def test_internal_topics(scope):
    for name in ("__consumer_offsets", "__transaction_state"):
        topic = Topic(scope.pair, name)
        requests = {
            "Produce": (9, topic.produce(batch())),
            "DeleteRecords": (2, {"Topics": topic.partition()}),
            "CreateTopics": (7, topic.creation()),
            "CreatePartitions": (3, {"Topics": topic.entry(Count=3, Assignments=None), "ValidateOnly": True}),
            "Metadata": (6, {"Topics": topic.entry()}),
            "DescribeConfigs": (4, {"Resources": topic.resource(ConfigurationKeys=None)}),
        }
        for api, (version, request) in requests.items():
            with scope.case(name):
                scope.pair.call(api, version, **request | {"TimeoutMs": TIMEOUT_MS})
    assert_all_intended(scope.pair.mismatches)


def test_topic_requests(scope):
    pair = scope.pair
    with scope.case("names that differ only in dots and underscores"):
        name = scope.name()
        Topic(pair, name + ".a").create(1)
        pair.call("CreateTopics", **Topic(pair, name + "_a").creation())
    with scope.case("deleted by name and by id"):
        topic = scope.new_topic().create(1)
        pair.call("DeleteTopics", Topics=[{"Name": topic.name}, {"TopicId": topic.id}], TimeoutMs=TIMEOUT_MS)
    with scope.case("two deletion offsets for one partition"):
        topic = scope.new_topic().create(1).fill()
        pair.call("DeleteRecords", Topics=topic.partition(Offset=3) + topic.partition(Offset=1), TimeoutMs=TIMEOUT_MS)
        topic.compare_log()
    with scope.case("created again"):
        topic = scope.new_topic()
        pair.require("CreateTopics", **topic.creation(Configs=[{"Name": "retention.ms", "Value": "-1"}]))
        pair.require("DeleteTopics", **topic.deletion())
        topic.create(1)
    with scope.case("largest timestamp was deleted"):
        topic = scope.new_topic().create(1).fill()
        pair.require("DeleteRecords", Topics=topic.partition(Offset=-1), TimeoutMs=TIMEOUT_MS)
        pair.require("Produce", **topic.produce(batch()))
        topic.offset(-3)
    with scope.case("largest timestamp is not committed"):
        topic = scope.new_topic().create(1)
        Producer(pair, scope.name(), topic).initialized().written()
        for isolation_level in (0, 1):
            pair.call("ListOffsets", **topic.list_offsets(-3), IsolationLevel=isolation_level)
    with scope.case("pages"):
        topics = scope.new_topic().create(3).entry() + scope.new_topic().entry() + scope.topic().entry()
        for limit in range(1, 7):
            request = {"Topics": topics, "ResponsePartitionLimit": limit}
            while cursor := pair.call("DescribeTopicPartitions", **request)["NextCursor"]:
                request["Cursor"] = cursor
    with scope.case("created automatically"):
        topics = [{"Name": scope.new_topic().name}]
        pair.poll(lambda response: response["Topics"][0]["Partitions"], "Metadata", Topics=topics)
    assert_all_intended(pair.mismatches)
