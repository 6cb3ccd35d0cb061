"""Requests to a broker that is not the leader or the coordinator, in clusters of three brokers."""

import itertools

import pytest

from batches import RECORD_TIME_MS, batch
from compare import outcome
from endpoint import BARRIER_TOPIC, BROKER
from harness.kafka import KafkaCluster
from harness.processes import REPLICATED, Cluster
from harness.topics import produce
from intended import assert_all_intended
from pair import SETTINGS, Pair
from resources import TIMEOUT_MS, Member, Producer, Topic
from shares import ACCEPT, WAIT_MS, Worker

# Starts three more JVMs.
pytestmark = pytest.mark.long

DEBUGGING_REPLICA_ID = -2
SET, DELETE = 0, 1


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    clusters = [kind(tmp_path_factory.mktemp(kind.__name__), 3, **SETTINGS,
                     **REPLICATED) for kind in (KafkaCluster, Cluster)]
    try:
        pair = Pair(*(cluster.start() for cluster in clusters))
        create(pair, BARRIER_TOPIC, [1])
        yield pair
    finally:
        for cluster in clusters:
            cluster.destroy()


def create(pair, name, replicas):
    topic = Topic(pair, name)
    assignments = [{"PartitionIndex": index, "BrokerIds": replicas} for index in range(2)]
    topic.id = pair.require("CreateTopics", **topic.creation(Assignments=assignments))["Topics"][0]["TopicId"]
    return topic


def check(scope, label, requests):
    for api, request in requests.items():
        for version in scope.pair.versions[api]:
            with scope.case(label):
                scope.pair.call(api, version, **request)
    assert_all_intended(scope.pair.mismatches)


@pytest.mark.parametrize(("role", "replicas"), [("follower", [2, 1]), ("no replica", [2, 3])])
def test_partition_requests(scope, role, replicas):
    topic = create(scope.pair, scope.name(), replicas)
    (directory,) = scope.pair.require("DescribeLogDirs", Topics=[])["Results"]
    indexes = {"Topics": topic.entry(Partitions=[0], PartitionIndexes=[0])}
    for version in scope.pair.versions["ShareFetch"]:
        with scope.case(role):
            worker = Worker(scope.pair, scope.name(), topic)
            worker.send("ShareFetch", worker.fetch(), version, MaxWaitMs=WAIT_MS)
            worker.send("ShareAcknowledge", worker.acknowledge((0, 1, ACCEPT)), version)
    check(scope, role, {
        "Produce": topic.produce(batch()),
        "Fetch": topic.fetch(),
        "ListOffsets": topic.list_offsets(-1),
        "OffsetForLeaderEpoch": {"ReplicaId": -1, "Topics": topic.partition()},
        "DeleteRecords": {"Topics": topic.partition(), "TimeoutMs": TIMEOUT_MS},
        "DescribeProducers": indexes,
        "DescribeLogDirs": indexes,
        "DescribeTopicPartitions": indexes,
        "AlterReplicaLogDirs": {"Dirs": [indexes | {"Path": directory["LogDir"]}]},
        "WriteTxnMarkers": {"Markers": [indexes]},
    })


@pytest.mark.parametrize(("role", "replicas"), [("leader", [1, 2]), ("follower", [2, 1]), ("no replica", [2, 3])])
def test_list_offsets_from_other_replica_ids(scope, role, replicas):
    topic = create(scope.pair, scope.name(), replicas)
    for side in scope.pair.sides:
        produce(side.cluster, topic.name, [{"value": b"x", "partition": 0, "timestamp": RECORD_TIME_MS}] * 2)
    if role != "no replica":
        scope.pair.poll(lambda it: it["Responses"][0]["Partitions"][0]["HighWatermark"] == 2, "Fetch", **topic.fetch())
    for replica_id, timestamp in itertools.product((DEBUGGING_REPLICA_ID, 2), (-1, -2, -3, -4, -5, 0)):
        with scope.case(f"{role}, ReplicaId={replica_id}, Timestamp={timestamp}"):
            scope.pair.call("ListOffsets", **topic.list_offsets(timestamp) | {"ReplicaId": replica_id})
    assert_all_intended(scope.pair.mismatches)


def test_replicas_on_a_cordoned_broker(scope):
    def cordon(operation):
        config = {"Name": "cordoned.log.dirs", "Value": "*", "ConfigOperation": operation}
        broker = {"ResourceType": BROKER, "ResourceName": "1", "Configs": [config]}
        scope.pair.require("IncrementalAlterConfigs", Resources=[broker])

    def refusal(response):
        return outcome(response) != "NONE"

    changes = [([2], [2, 1]), ([2], [1]), ([1, 2], [2, 1]), ([1, 2], [1, 3]), ([1, 2], [1, 2]), ([1, 2], [2])]
    topics = [create(scope.pair, scope.name(), before) for before, _ in changes]
    unplaceable = Topic(scope.pair, scope.name()).creation(NumPartitions=1, ReplicationFactor=3)
    unplaceable["ValidateOnly"] = True
    cordon(SET)
    try:
        scope.pair.poll(refusal, "CreateTopics", **unplaceable)
        for topic, (before, after) in zip(topics, changes, strict=True):
            with scope.case(f"cordoned reassignment from {before} to {after}"):
                moved = topic.partition(Replicas=after)
                scope.pair.call("AlterPartitionReassignments", TimeoutMs=TIMEOUT_MS, Topics=moved)
        with scope.case("cordoned creation"):
            scope.pair.call("CreateTopics", **unplaceable)
            assignments = [{"PartitionIndex": 0, "BrokerIds": [1]}]
            scope.pair.call("CreateTopics", **Topic(scope.pair, scope.name()).creation(Assignments=assignments))
        with scope.case("cordoned partitions"):
            scope.pair.call("CreatePartitions", Topics=topics[0].entry(Count=3, Assignments=[{"BrokerIds": [1]}]))
        with scope.case("cordoned directory"):
            (directory,) = scope.pair.require("DescribeLogDirs", Topics=[])["Results"]
            moved = {"Path": directory["LogDir"], "Topics": topics[4].entry(Partitions=[1])}
            scope.pair.call("AlterReplicaLogDirs", Dirs=[moved])
    finally:
        cordon(DELETE)
    assert_all_intended(scope.pair.mismatches)


def test_coordinator_requests(scope):
    pair = scope.pair
    for name in ("__consumer_offsets", "__transaction_state"):
        create(pair, name, [2, 3])
    topic = create(pair, scope.name(), [1])
    member = Member(pair, scope.name(), topic, id="member", epoch=1)
    producer = Producer(pair, scope.name(), topic, id=5, epoch=0)
    worker = Worker(pair, scope.name(), topic)
    check(scope, "not the coordinator", {
        "FindCoordinator": {"Key": member.group, "CoordinatorKeys": [member.group]},
        "JoinGroup": member.join(),
        "SyncGroup": member.sync(),
        "Heartbeat": member.identity(),
        "LeaveGroup": member.leave(),
        "OffsetCommit": member.commit(),
        "OffsetFetch": member.fetch_offsets(),
        "OffsetDelete": member.delete_offset(),
        "DescribeGroups": {"Groups": [member.group]},
        "DeleteGroups": {"GroupsNames": [member.group]},
        "ListGroups": {},
        "ConsumerGroupHeartbeat": member.heartbeat(),
        "ConsumerGroupDescribe": {"GroupIds": [member.group]},
        "ShareGroupHeartbeat": worker.heartbeat(),
        "ShareGroupDescribe": {"GroupIds": [worker.group]},
        "DescribeShareGroupOffsets": {"Groups": [{"GroupId": worker.group, "Topics": None}]},
        "AlterShareGroupOffsets": worker.alter_offsets(),
        "DeleteShareGroupOffsets": worker.delete_offsets(),
        "StreamsGroupHeartbeat": member.identity(),
        "StreamsGroupDescribe": {"GroupIds": [member.group]},
        "InitProducerId": producer.init(),
        "AddPartitionsToTxn": producer.add_partition(),
        "AddOffsetsToTxn": producer.identity() | member.identity(),
        "TxnOffsetCommit": producer.identity() | member.commit(),
        "EndTxn": producer.identity(),
        "DescribeTransactions": {"TransactionalIds": [producer.name]},
    })


def test_writes_that_wait_for_a_follower_learn_that_their_topic_was_deleted(scope):
    pair = scope.pair
    topic = create(pair, scope.name(), [1, 2, 3])
    topic.fill()
    followers = [side.cluster.broker(2 if side.cluster.controller() == 3 else 3) for side in pair.sides]
    for follower in followers:
        follower.pause()
    try:
        waiting = [side.begin("Produce", 3, topic.produce(batch())) for side in pair.sides]
        # Kafka does not wake this request, so it would time out there.
        purge = {"Topics": topic.partition(Offset=2), "TimeoutMs": TIMEOUT_MS}
        waiting.append(pair.vltava.begin("DeleteRecords", 0, purge))
        pair.vltava.poll(lambda response: response["Topics"][0]["Partitions"][0]["Offset"] == 2, "ListOffsets", 1,
                         **topic.list_offsets(-2))
        pair.kafka.await_metadata()
        pair.require("DeleteTopics", **topic.deletion())
        assert [outcome(finish()) for finish in waiting] == ["UNKNOWN_TOPIC_OR_PARTITION"] * 3
    finally:
        for follower in followers:
            follower.resume()
