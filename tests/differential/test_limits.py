"""No request takes more memory than docs/reference/limits.md allows.

Only Vltava runs; Kafka's jar provides the schemas.
"""

import itertools
import logging
import os
import resource
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from select import select
from unittest import mock

import pytest

from batches import batch
from compare import errors
from endpoint import BROKER, TOPIC, Endpoint
from examples import EXAMPLES
from harness import wire
from harness.processes import Cluster, cpu_seconds, wait_for
from inflation import LONG_STRING, REPLICA_LISTS, Inflated, arrays
from pair import SETTINGS
from message_schemas import schema
from scope import Scope

LOG = logging.getLogger(__name__)

MIB = 1 << 20
SETTING = "vltava.request.max.memory.bytes"
DEFAULT_LIMIT = 256 * MIB
ENTRY_BYTES = 1024
CONTROL_FRAME_BYTES = 4 * MIB
BULK_FRAME_BYTES = 8 * MIB
BULK_APIS = {"Produce", "JoinGroup", "SyncGroup"}
#: The broker is killed when it has this much, so that a failing test cannot exhaust the machine.
HARD_CAP = 2048 * MIB
TIMEOUT_SECONDS = 180
#: These versions have no error code.
CLOSED_WHEN_REFUSED = {("DescribeLogDirs", 1), ("DescribeLogDirs", 2)}

NAMES = itertools.count()


class Broker(Endpoint):
    """A broker whose memory is watched. It stands in for the `Pair` that the examples use."""

    def __init__(self, cluster, limit):
        super().__init__(cluster)
        self.node, self.limit = cluster.brokers[0], limit
        resource.prlimit(self.node.pid, resource.RLIMIT_DATA, (HARD_CAP, HARD_CAP))
        self.versions = self.advertised()
        self.await_ready()
        self.initial_bytes = self.node.resident_bytes()

    def scope(self):
        self.prefix = f"n{next(NAMES)}-"
        return Scope(self)

    def call(self, api, version=None, **request):
        return super().call(api, self.versions[api][-1] if version is None else version, **request)

    def require(self, api, version=None, **request):
        response = self.call(api, version, **request)
        assert not errors(response), f"{api}: {response}"
        return response

    def send(self, api, version, body):
        """The encoded response, or None if the broker closes the connection."""
        codec = schema(api + "Request", version)
        with self.node.connect(TIMEOUT_SECONDS) as connection, suppress(wire.ConnectionClosed, ConnectionError):
            return connection.call(codec.key, version, body, codec.flexible)

    def errors(self, api, version, body):
        reader = self.send(api, version, body)
        return errors(schema(api + "Response", version).decode(reader)) if reader else "closed"

    @contextmanager
    def growing_at_most(self, allowed, label):
        """The allocator may keep what earlier requests freed, so the peak is also compared with the start."""
        process = Path(f"/proc/{self.node.pid}")
        (process / "clear_refs").write_text("5")
        before, cpu_before = self.node.resident_bytes(), cpu_seconds(self.node.pid)
        yield
        assert self.node.runs(), f"{label} ended the broker:\n{self.node.log_text()[-2000:]}"
        peak = 1024 * int((process / "status").read_text().partition("VmHWM:")[2].split()[0])
        LOG.info("%s: %d MiB more, %d in all, %.2f s of CPU", label, (peak - before) // MIB, peak // MIB,
                 cpu_seconds(self.node.pid) - cpu_before)
        assert peak - before <= allowed, f"{label} took {(peak - before) // MIB} MiB"
        assert peak - self.initial_bytes <= 3 * self.limit + 128 * MIB, f"{label}: the broker has {peak // MIB} MiB"

    def assert_serves(self):
        with self.node.connect(TIMEOUT_SECONDS) as connection:
            assert wire.produce(connection, "barrier", 0, wire.record_batch([b"still here"]))[0] == "NONE"
        assert "panicked" not in self.node.log_text()


@contextmanager
def running(directory, limit, **settings):
    """The authorizer is on, so that ACLs are stored and changes are audited."""
    cluster = Cluster(directory, 1, **SETTINGS, **settings, **{
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS", "socket.request.max.bytes": str(BULK_FRAME_BYTES),
    })
    try:
        # Fixed thresholds make glibc return freed memory, which would otherwise hide what the next request takes.
        with mock.patch.dict(os.environ, MALLOC_MMAP_THRESHOLD_=str(MIB), MALLOC_TRIM_THRESHOLD_=str(MIB)):
            cluster.start()
        yield Broker(cluster, limit)
    finally:
        cluster.destroy()


@pytest.fixture(scope="module")
def broker(tmp_path_factory, pytestconfig):
    limit = pytestconfig.getoption("request_memory_mib") * MIB
    with running(tmp_path_factory.mktemp("limits"), limit, **{SETTING: str(limit)}) as broker:
        # With this quota, which is never reached, creations are validated before they are made.
        broker.require("AlterClientQuotas", Entries=[{
            "Entity": [{"EntityType": "user", "EntityName": None}],
            "Ops": [{"Key": "controller_mutation_rate", "Value": 1e12}],
        }])
        yield broker


@pytest.fixture(scope="module")
def default_broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("default-limits"), DEFAULT_LIMIT) as broker:
        yield broker


def large_offset(scope):
    member = scope.member()
    scope.pair.require("OffsetCommit", **member.identity(), Topics=member.topic.partition(CommittedMetadata="m" * 4096))
    return member


def all_offsets(scope):
    group = {"GroupId": large_offset(scope).group, "Topics": None}
    return group | {"Groups": [group]}


def large_classic_group(scope):
    member = scope.member().joined()
    assignments = [{"MemberId": member.id, "Assignment": bytes(200_000)}]
    scope.pair.require("SyncGroup", **member.sync() | {"Assignments": assignments})
    return {"Groups": [member.group]}


def large_consumer_group(scope):
    member = scope.member()
    topics = [f"{index:0200}" for index in range(1000)]
    scope.pair.require("ConsumerGroupHeartbeat", **member.first_heartbeat() | {"SubscribedTopicNames": topics})
    return {"GroupIds": [member.group]}


def large_share_group(scope):
    worker = scope.worker()
    topics = [f"{index:0200}" for index in range(1000)]
    scope.pair.require("ShareGroupHeartbeat", **worker.heartbeat() | {"SubscribedTopicNames": topics})
    return {"GroupIds": [worker.group]}


def large_streams_group(scope):
    thread = scope.stream_thread()
    thread.subtopologies[0]["SourceTopics"] = [f"{index:0200}" for index in range(1000)]
    return {"GroupIds": [thread.joined().group]}


def all_share_offsets(scope):
    worker = scope.worker(scope.new_topic().create(50)).positioned(partitions=50)
    return {"Groups": [{"GroupId": worker.group, "Topics": None}]}


def many_producers(scope):
    for _ in range(100):
        scope.producer(transactional=False).initialized().written()
    return {"Topics": scope.topic().entry(PartitionIndexes=[0])}


def rejected_records(scope):
    """A compacted topic reports each record without a key."""
    topic = scope.new_topic()
    configs = [{"Name": "cleanup.policy", "Value": "compact"}]
    topic.id = scope.pair.require("CreateTopics", **topic.creation(Configs=configs))["Topics"][0]["TopicId"]
    return topic.produce(batch(60, key=None))


def broker_configs(_):
    return {"Resources": [{"ResourceType": BROKER, "ResourceName": "1"}], "IncludeSynonyms": True}


#: The examples, and requests whose response repeats much stored state for each entry.
CASES = EXAMPLES | {
    "OffsetFetch/large": lambda scope: large_offset(scope).fetch_offsets(),
    "OffsetFetch/all": all_offsets,
    "DescribeGroups/large": large_classic_group,
    "ConsumerGroupDescribe/large": large_consumer_group,
    "ShareGroupDescribe/large": large_share_group,
    "StreamsGroupDescribe/large": large_streams_group,
    "DescribeShareGroupOffsets/all": all_share_offsets,
    "ShareFetch/open": lambda scope: scope.worker().positioned().fetch(),
    "DescribeProducers/many": many_producers,
    "DescribeConfigs/broker": broker_configs,
    "Produce/rejected": rejected_records,
    # The partition does not exist, because each marker would wait for its own flush.
    "WriteTxnMarkers": lambda scope: {"Markers": [{"Topics": scope.topic().entry(PartitionIndexes=[7])}]},
}


def renew_share_session(broker, request):
    """A request with a stale epoch would be refused early, so each one gets a new session."""
    if request.get("ShareSessionEpoch"):
        broker.require("ShareFetch", GroupId=request["GroupId"], MemberId=request["MemberId"])


def test_every_advertised_api_has_a_case(broker):
    assert set(broker.versions) == {name.partition("/")[0] for name in CASES}


@pytest.mark.long(except_ids=["Produce", "Fetch", "Metadata", "OffsetFetch"])
@pytest.mark.parametrize("name", CASES)
def test_each_array_is_served_or_refused_within_the_limit(broker, name, pytestconfig):
    api, scope = name.partition("/")[0], broker.scope()
    versions = broker.versions[api]
    frame_bytes = BULK_FRAME_BYTES if api in BULK_APIS else CONTROL_FRAME_BYTES
    most = broker.limit // ENTRY_BYTES
    request = None
    for version in versions if pytestconfig.getoption("all_versions") else sorted({versions[0], versions[-1]}):
        for path in arrays(schema(api + "Request", version).body):
            # Thousands of distinct topics are only validated, which spares the disk.
            request = request or CASES[name](scope) | ({"ValidateOnly": True} if api == "CreateTopics" else {})
            inflated = Inflated(api, version, request, path)
            label = f"{name} v{version} {'.'.join(field.name for field in path)}"
            fitting = min(most * 8 // 10 // inflated.weight(), inflated.most_in(frame_bytes - 5 * len(LONG_STRING)))
            bodies = {
                "up to the frame limit": inflated.repeated(inflated.most_in(frame_bytes)),
                "repeated": inflated.repeated(fitting),
                "distinct": inflated.distinct(fitting // 2),
                "under long strings": inflated.repeated(fitting, long_strings=True),
                "few under long strings": inflated.repeated(fitting // 200, long_strings=True),
            }
            for kind, body in bodies.items():
                renew_share_session(broker, request)
                # The frame's buffer is copied once as it grows.
                with broker.growing_at_most(broker.limit + 2 * len(body) + 8 * MIB, f"{label} {kind}"):
                    response = broker.send(api, version, body)
                assert response or kind == "up to the frame limit" or (api, version) in CLOSED_WHEN_REFUSED, (
                    f"{label} {kind}: the connection was closed")
    broker.assert_serves()


@pytest.mark.long(except_ids=["Produce", "Fetch", "Metadata"])
@pytest.mark.parametrize("api", sorted({name.partition("/")[0] for name in EXAMPLES}))
def test_a_refusal_is_a_kafka_error(broker, api, choose_versions):
    expected = {"INVALID_COMMIT_OFFSET_SIZE" if api.endswith("OffsetCommit") else "INVALID_REQUEST"}
    request = None
    for version in choose_versions(api, broker.versions[api]):
        paths = [path for path in arrays(schema(api + "Request", version).body) if path[-1].name not in REPLICA_LISTS]
        if paths:
            request = request or EXAMPLES[api](broker.scope())
            inflated = Inflated(api, version, request, paths[0])
            count = broker.limit // ENTRY_BYTES // inflated.weight() + 1
            if count <= inflated.most_in(CONTROL_FRAME_BYTES):
                renew_share_session(broker, request)
                outcome = broker.errors(api, version, inflated.repeated(count))
                assert outcome == ("closed" if (api, version) in CLOSED_WHEN_REFUSED else expected), f"v{version}"


def test_a_refusal_names_the_limit_in_the_response_and_in_the_log(broker):
    (resource,) = broker_configs(None)["Resources"]
    results = broker.call("DescribeConfigs", Resources=[resource] * (broker.limit // 20_000))["Results"]
    assert f"{SETTING} ({broker.limit})" in results[0]["ErrorMessage"]
    wait_for("the log line", lambda: f"{SETTING} ({broker.limit})" in broker.node.log_text())


def test_a_few_repeats_are_answered_one_by_one(broker):
    scope = broker.scope()
    member = large_offset(scope)
    topics = member.topic.entry(PartitionIndexes=[0, 1, 0]) * 2
    for group in broker.require("OffsetFetch", Groups=[{"GroupId": member.group, "Topics": topics}] * 2)["Groups"]:
        found = [[len(partition["Metadata"]) for partition in topic["Partitions"]] for topic in group["Topics"]]
        assert found == [[4096, 0, 4096]] * 2
    groups = broker.require("DescribeGroups", 5, Groups=[member.group, "other", member.group])["Groups"]
    assert sorted(group["GroupId"] for group in groups) == [member.group, member.group, "other"]


def large_description(broker):
    """A request of 1 KB or so whose response takes half of the limit."""
    request = large_classic_group(broker.scope())
    return schema("DescribeGroupsRequest", 0).encode({"Groups": request["Groups"] * (broker.limit // 400_000)})


def test_large_requests_on_many_connections_take_turns(broker):
    body = large_description(broker)

    def pipeline(_):
        with broker.node.connect(TIMEOUT_SECONDS) as connection:
            for _ in range(2):
                connection.send(15, 0, body)
            return [len(connection.receive().data) for _ in range(2)]

    with broker.growing_at_most(3 * broker.limit, "24 connections"), ThreadPoolExecutor(24) as pool:
        sizes = [size for sizes in pool.map(pipeline, range(24)) for size in sizes]
    assert min(sizes) > broker.limit // 3


@pytest.mark.long
def test_unread_responses_hold_no_more_than_the_pool(broker):
    body = large_description(broker)
    with broker.growing_at_most(3 * broker.limit, "unread responses"):
        connections = [broker.node.connect(TIMEOUT_SECONDS) for _ in range(40)]
        for connection in connections:
            connection.send(15, 0, body)
        wait_for("the first responses", lambda: len(select(
            [connection.socket for connection in connections], [], [], 0)[0]) >= 2, TIMEOUT_SECONDS)
        for _ in range(20):
            broker.assert_serves()
        for connection in connections:
            connection.socket.close()
        assert broker.errors("DescribeGroups", 0, body) == set()


def test_small_requests_for_gigabytes_are_refused_by_default(default_broker):
    broker = default_broker
    member = large_offset(broker.scope())
    commit = member.commit() | {"GroupId": LONG_STRING}
    for api, version, request, depth, count, error in [
        ("DescribeConfigs", 1, broker_configs(None), 1, 50_000, "INVALID_REQUEST"),
        ("OffsetFetch", 5, member.fetch_offsets(), 2, 200_000, "INVALID_REQUEST"),
        ("OffsetCommit", 5, commit, 2, 100_000, "INVALID_COMMIT_OFFSET_SIZE"),
    ]:
        path = next(path for path in arrays(schema(api + "Request", version).body) if len(path) == depth)
        with broker.growing_at_most(DEFAULT_LIMIT, api):
            assert broker.errors(api, version, Inflated(api, version, request, path).repeated(count)) == {error}
    broker.assert_serves()


def test_long_names_fill_the_fetch_session_cache_sooner(default_broker):
    topics = [{"Topic": LONG_STRING, "Partitions": [{"Partition": index} for index in range(1000)]}]
    first, second = (default_broker.call("Fetch", 12, Topics=topics, SessionEpoch=0)["SessionId"] for _ in range(2))
    assert first != 0 and second == 0
    default_broker.call("Fetch", 12, SessionId=first, SessionEpoch=-1)


@pytest.mark.long
def test_ordinary_large_requests_are_served_by_default(default_broker):
    """The topics are only validated and the partitions do not exist, but they count as entries all the same."""
    broker = default_broker
    topic = broker.scope().topic()
    names = [f"payments.orders.created.{index}" for index in range(10_000)]

    def send(api, version, **request):
        body = schema(api + "Request", version).encode(request)
        with broker.growing_at_most(DEFAULT_LIMIT, api):
            return broker.send(api, version, body)

    topics = [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1} for name in names]
    created = send("CreateTopics", 7, Topics=topics, ValidateOnly=True, TimeoutMs=120_000)
    assert created.data.count(b"\x0fcleanup.policy") == 10_000
    resources = [{"ResourceType": TOPIC, "ResourceName": topic.name}] * 10_000
    described = send("DescribeConfigs", 4, Resources=resources, IncludeSynonyms=True, IncludeDocumentation=True)
    assert described.data.count(b"\x0fcleanup.policy") == 10_000

    partitions = [{"Partition": index, "PartitionIndex": index} for index in range(10)]
    topics = [{"Name": name, "Topic": name, "Partitions": partitions} for name in names]
    for api, version, answers in [("Fetch", 12, "Responses"), ("OffsetCommit", 9, "Topics")]:
        response = schema(api + "Response", version).decode(send(api, version, GroupId="g" * 100, Topics=topics))
        assert errors(response) == {"UNKNOWN_TOPIC_OR_PARTITION"}
        assert sum(len(topic["Partitions"]) for topic in response[answers]) == 100_000
