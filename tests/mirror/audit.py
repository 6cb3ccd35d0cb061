"""Reads all that a cluster holds through Kafka's protocol, and compares two such readings."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from endpoint import BROKER, CLIENT_METRICS, GROUP, TOPIC
from message_schemas import Message, schema, valid_versions
from mirroring import TIMEOUT
from share_group import connect, require

from harness import wire
from harness.processes import Broker, Cluster, wait_for
from harness.topics import consume

#: A key names the kind of state and its owner, such as ("offset", "readers", "orders", 0).
State = dict[tuple[Any, ...], Any]
Entries = Iterator[tuple[tuple[Any, ...], Any]]

#: The topic of the running clients, and the prefix of their groups. Those clients check their own histories.
LIVE = "live"
UNSUPPORTED = "unsupported"
#: The `ConfigSource` of a dynamic config, for each type of resource.
DYNAMIC = {TOPIC: {1}, BROKER: {2, 3}, CLIENT_METRICS: {7}, GROUP: {8}}


class Client:
    """Sends requests to the cluster of the moment. It stands in for the differential test's `Pair`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def require(self, api: str, version: int | None = None, **request: Any) -> Message:
        """Repeats the request on each broker until it succeeds. The default version is the newest."""
        request.pop("TimeoutMs", None)
        return require(self.cluster, api, self.newest(api) if version is None else version, **request)

    call = require

    def newest(self, api: str) -> int:
        _, advertised = self.cluster.ask(wire.api_versions)[schema(api + "Request", 0).key]
        return min(advertised, valid_versions(api)[-1])

    def supports(self, api: str) -> bool:
        return schema(api + "Request", 0).key in self.cluster.ask(wire.api_versions)

    def ask(self, broker: Broker, api: str, version: int | None = None, **request: Any) -> Message:
        """The response of one broker, with any errors."""
        endpoint = connect(self.cluster, broker)
        response = endpoint.call(api, version or self.newest(api), **request)
        endpoint.disconnect()
        return response


def read_state(cluster: Cluster) -> State:
    """Waits until all running brokers have the same metadata."""
    client = Client(cluster)
    views: list[State] = []

    def agree() -> bool:
        views[:] = [dict(_metadata(client, broker)) for broker in cluster.running()]
        return all(view == views[0] for view in views)

    with suppress(AssertionError):
        wait_for("the same metadata", agree, TIMEOUT, 0.5)
    assert all(view == views[0] for view in views), [differences(views[0], view) for view in views]
    state = views[0]
    for broker in cluster.running():
        state.update(_broker(client, broker))
    state.update(_groups(client))
    state.update(_transactions(client))
    names = [key[1] for key in state if key[0] == "replicas" and key[1] != LIVE and not key[1].startswith("__")]

    def read_topic(name: str) -> State:
        is_compacted = "compact" in state["effective", name, "cleanup.policy"]
        return dict(_topic(client, name, list(state["replicas", name]), is_compacted))

    with ThreadPoolExecutor(16) as pool:
        for found in pool.map(read_topic, names):
            state.update(found)
    return state


def assert_carried_over(before: State, cluster: Cluster, notes: str = "") -> State:
    """Returns the cluster's state. It may differ from `before` only in configs that `notes` names."""
    found: list[str] = []
    after: State = {}

    def is_equal() -> bool:
        after.clear()
        after.update(read_state(cluster))
        found[:] = differences(before, after, notes)
        return not found

    # A coordinator lists nothing while it loads, and a new leader's high watermark may lag.
    try:
        wait_for("the same state", is_equal, TIMEOUT / 2, 1)
    except AssertionError as error:
        raise AssertionError("\n".join([str(error), *found, notes])) from None
    return after


def differences(before: State, after: State, notes: str = "") -> list[str]:
    found = []
    for key in sorted(before.keys() | after.keys(), key=str):
        # Each product has settings that the other lacks, and a stopped broker has not been asked.
        if key[0] == "effective" and not (key in before and key in after) or key[0] == "broker" and key not in before:
            continue
        # An import sets this config.
        if key[-1] == "group.vltava.redrive.trust.offsets" and key not in before:
            continue
        # Kafka 4.1 keeps a streams group, but does not describe it.
        if key[0] in ("topology", "member") and UNSUPPORTED in [it.get(("topology", key[1])) for it in (before, after)]:
            continue
        if {"config", "effective"} & {*key[:3]} and key[-1] in notes:
            continue
        if before.get(key) != after.get(key):
            found.append(f"{key}: {str(before.get(key))[:2000]} became {str(after.get(key))[:2000]}")
    return found


def _metadata(client: Client, broker: Broker) -> Entries:
    metadata = client.ask(broker, "Metadata", Topics=None)
    yield ("cluster id",), metadata["ClusterId"]
    # Vltava keeps the queues' progress in `__consumer_offsets`.
    topics = [topic for topic in metadata["Topics"] if topic["Name"] != "__share_group_state"]
    for topic in topics:
        yield ("topic id", topic["Name"]), topic["TopicId"]
        yield ("replicas", topic["Name"]), {it["PartitionIndex"]: it["ReplicaNodes"] for it in topic["Partitions"]}
    listed = client.ask(broker, "ListConfigResources", ResourceTypes=[CLIENT_METRICS, GROUP])["ConfigResources"]
    resources = [(it["ResourceType"], it["ResourceName"]) for it in listed]
    yield from _configs(client, broker, [(BROKER, ""), *resources, *((TOPIC, topic["Name"]) for topic in topics)])
    anything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    unnamed = dict.fromkeys(["ResourceNameFilter", "PrincipalFilter", "HostFilter"])
    for resource in client.ask(broker, "DescribeAcls", **anything, **unnamed)["Resources"]:
        for acl in resource.pop("Acls"):
            yield ("acl", *resource.values(), *acl.values()), True
    for entry in client.ask(broker, "DescribeClientQuotas")["Entries"]:
        entity = sorted((it["EntityType"], it["EntityName"]) for it in entry["Entity"])
        yield ("quota", *entity), {it["Key"]: it["Value"] for it in entry["Values"]}
    for user in client.ask(broker, "DescribeUserScramCredentials", Users=None)["Results"]:
        yield ("user", user["User"]), {it["Mechanism"]: it["Iterations"] for it in user["CredentialInfos"]}


def _configs(client: Client, broker: Broker, resources: list[tuple[int, str]]) -> Entries:
    request = [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": None} for kind, name in resources]
    for result in client.ask(broker, "DescribeConfigs", Resources=request)["Results"]:
        for config in result["Configs"]:
            if config["ConfigSource"] in DYNAMIC[result["ResourceType"]]:
                yield ("config", result["ResourceType"], result["ResourceName"], config["Name"]), config["Value"]
            if result["ResourceType"] == TOPIC:
                yield ("effective", result["ResourceName"], config["Name"]), config["Value"]


def _broker(client: Client, broker: Broker) -> Entries:
    for key, value in _configs(client, broker, [(BROKER, str(broker.node_id))]):
        yield ("broker", *key), value
    # In later versions, Vltava may add a tagged field that the codec does not know.
    for directory in client.ask(broker, "DescribeLogDirs", 1, Topics=None)["Results"]:
        for topic in (it for it in directory["Topics"] if it["Name"] != "__share_group_state"):
            for partition in topic["Partitions"]:
                yield ("broker", broker.node_id, topic["Name"], partition["PartitionIndex"]), directory["LogDir"]


def _groups(client: Client) -> Entries:
    listed = [group for it in client.cluster.running() for group in client.ask(it, "ListGroups").get("Groups", [])]
    for group in listed:
        name, kind = group["GroupId"], group["GroupType"].lower()
        if name.startswith(LIVE):
            continue
        yield ("group", name), kind
        if kind == "share":
            (found,) = client.require("DescribeShareGroupOffsets", Groups=[{"GroupId": name, "Topics": None}])["Groups"]
            for topic in found["Topics"]:
                for it in topic["Partitions"]:
                    yield ("start offset", name, topic["TopicName"], it["PartitionIndex"]), it["StartOffset"]
            continue
        yield from _members(client, name, kind)
        (found,) = client.require("OffsetFetch", 9, Groups=[{"GroupId": name, "Topics": None}])["Groups"]
        for topic in found["Topics"]:
            for it in topic["Partitions"]:
                yield ("offset", name, topic["Name"], it["PartitionIndex"]), it


def _members(client: Client, group: str, kind: str) -> Entries:
    api = {"classic": "DescribeGroups", "consumer": "ConsumerGroupDescribe", "streams": "StreamsGroupDescribe"}[kind]
    if not client.supports(api):
        yield ("topology", group), UNSUPPORTED
        return
    (found,) = client.require(api, Groups=[group], GroupIds=[group])["Groups"]
    # Kafka derives a changelog's number of partitions only at the next heartbeat.
    for subtopology in (found.get("Topology") or {}).get("Subtopologies", []):
        for changelog in subtopology["StateChangelogTopics"]:
            del changelog["Partitions"]
    yield ("topology", group), found.get("Topology")
    for member in found["Members"]:
        fields = ["ClientId", "InstanceId", "MemberAssignment", "Assignment", "SubscribedTopicNames", "ProcessId"]
        yield ("member", group, member["MemberId"]), [member.get(field) for field in fields]


def _transactions(client: Client) -> Entries:
    for broker in client.cluster.running():
        for listed in client.ask(broker, "ListTransactions").get("TransactionStates", []):
            name = listed["TransactionalId"]
            (found,) = client.require("DescribeTransactions", TransactionalIds=[name])["TransactionStates"]
            topics = sorted((it["Topic"], sorted(it["Partitions"])) for it in found["Topics"])
            yield ("transaction", name), found | {"Topics": topics}


def _topic(client: Client, name: str, partitions: list[int], is_compacted: bool) -> Entries:
    for isolation in ["read_committed", "read_uncommitted"]:
        for it in consume(client.cluster, name, partitions=partitions, isolation_level=isolation):
            record = it.offset(), it.leader_epoch(), it.timestamp(), it.key(), it.value(), it.headers()
            # Compaction may go on at any time, so only the last record of a key counts.
            yield ("record", name, it.partition(), isolation, it.key() if is_compacted else it.offset()), record
    for index in partitions:
        for label, timestamp in [("log start offset", -2), ("log end offset", -1)]:
            request = [{"Name": name, "Partitions": [{"PartitionIndex": index, "Timestamp": timestamp}]}]
            (topic,) = client.require("ListOffsets", 7, ReplicaId=-1, Topics=request)["Topics"]
            yield (label, name, index), topic["Partitions"][0]["Offset"]
        (topic,) = client.require("DescribeProducers", Topics=[{"Name": name, "PartitionIndexes": [index]}])["Topics"]
        for it in topic["Partitions"][0]["ActiveProducers"]:
            fields = ["ProducerEpoch", "LastSequence", "CurrentTxnStartOffset"]
            yield ("producer", name, index, it["ProducerId"]), [it[field] for field in fields]
