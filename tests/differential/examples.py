"""A valid request for every advertised API, with the state that it needs. Boundary values are put into these.

A key is the API's name, followed by a variant where one request cannot make every field matter.
"""

from collections.abc import Callable

from batches import RECORD_TIME_MS, batch
from endpoint import BROKER, BROKER_LOGGER, GROUP
from resources import TIMEOUT_MS, TOPIC_CONFIGS, UNKNOWN_UUID
from message_schemas import Message
from scope import Scope
from shares import ACCEPT

RETENTION = [{"Name": "retention.ms", "Value": "86400000"}]
USER = {"PrincipalType": "User", "PrincipalName": "alice"}


def alter_topic(scope: Scope) -> Message:
    topic = scope.written_topic()
    scope.checks.append(topic.compare_metadata)
    return {"Resources": topic.resource(Configs=RETENTION)}


def alter_group(scope: Scope) -> Message:
    name = "consumer.heartbeat.interval.ms"
    resource = {"ResourceType": GROUP, "ResourceName": scope.name()}
    described = [resource | {"ConfigurationKeys": [name]}]
    scope.checks.append(lambda: scope.pair.call("DescribeConfigs", Resources=described))
    return {"Resources": [resource | {"Configs": [{"Name": name, "Value": "6000"}]}]}


def alter_log_dirs(scope: Scope) -> Message:
    (directory,) = scope.pair.require("DescribeLogDirs", Topics=[])["Results"]
    return {"Dirs": [{"Path": directory["LogDir"], "Topics": scope.topic().entry(Partitions=[0])}]}


def create_partitions(scope: Scope) -> Message:
    topic = scope.new_topic().create(1)
    return {"Topics": topic.entry(Count=2, Assignments=[{"BrokerIds": [1]}]), "TimeoutMs": TIMEOUT_MS}


def delete_records(scope: Scope) -> Message:
    topic = scope.written_topic().fill()
    return {"Topics": topic.partition(Offset=topic.offset(-1) - 1), "TimeoutMs": TIMEOUT_MS}


def describe_producers(scope: Scope) -> Message:
    return {"Topics": scope.producer(transactional=False).initialized().written().topic.entry(PartitionIndexes=[0])}


def incremental_fetch(scope: Scope) -> Message:
    topic = scope.topic()
    session = scope.pair.require("Fetch", **topic.fetch(index=1), SessionEpoch=0)["SessionId"]
    scope.checks.append(lambda: scope.pair.call("Fetch", SessionId=session, SessionEpoch=2))
    scope.checks.append(lambda: scope.pair.call("Fetch", SessionId=session, SessionEpoch=-1))
    return topic.fetch() | {"SessionId": session, "SessionEpoch": 1, "ForgottenTopicsData": topic.entry(Partitions=[1])}


def list_groups(scope: Scope) -> Message:
    scope.member().stable()
    return {"StatesFilter": ["stable"], "TypesFilter": ["classic"]}


def list_transactions(scope: Scope) -> Message:
    return {"StateFilters": ["Ongoing"], "ProducerIdFilters": [scope.producer().initialized().written().id]}


def commit_in_transaction(scope: Scope) -> Message:
    producer, member = scope.producer().initialized(), scope.member().stable()
    scope.pair.require("AddOffsetsToTxn", **producer.identity(), GroupId=member.group)
    scope.checks += [lambda: producer.ended(commit=True), member.compare]
    return producer.identity() | member.commit()


def write_markers(scope: Scope) -> Message:
    producer = scope.producer().initialized().written()
    return {"Markers": [producer.identity() | {"Topics": producer.topic.entry(PartitionIndexes=[0])}]}


def acl(scope: Scope) -> Message:
    """An ACL for a new group, under the field names of creations and of filters."""
    fields = {"ResourceType": 3, "ResourceName": scope.name(), "PatternType": 3, "Principal": "User:a", "Host": "*"}
    filters = {name + "Filter": value for name, value in fields.items()}
    both = fields | filters | {"ResourcePatternType": 3, "Operation": 3, "PermissionType": 3}
    every_entry = {"PrincipalFilter": None, "HostFilter": None, "Operation": 1, "PermissionType": 1}
    scope.checks.append(lambda: scope.pair.call("DescribeAcls", **both | every_entry))
    return both


def created_acl(scope: Scope) -> Message:
    creation = acl(scope)
    scope.pair.call("CreateAcls", Creations=[creation])
    return creation


def alter_quotas(scope: Scope, key: str = "producer_byte_rate") -> Message:
    """The entity includes a client id that nobody uses, so nothing is ever throttled."""
    name = scope.name()
    entity = [{"EntityType": "user", "EntityName": scope.name()}, {"EntityType": "client-id", "EntityName": name}]
    scope.checks.append(
        lambda: scope.pair.call("DescribeClientQuotas", Components=[{"EntityType": "client-id", "Match": name}])
    )
    return {"Entries": [{"Entity": entity, "Ops": [{"Key": key, "Value": 1024.0}]}]}


def describe_quotas(scope: Scope) -> Message:
    request = alter_quotas(scope)
    scope.pair.require("AlterClientQuotas", **request)
    (entry,) = request["Entries"]
    components = [{"EntityType": part["EntityType"], "Match": part["EntityName"]} for part in entry["Entity"]]
    return {"Components": components}


def credential(scope: Scope) -> Message:
    name = scope.name()
    scope.checks.append(lambda: scope.pair.call("DescribeUserScramCredentials", Users=[{"Name": name}]))
    return {"Name": name, "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": bytes(range(32))}


def stored_credential(scope: Scope) -> Message:
    upsertion = credential(scope)
    scope.pair.require("AlterUserScramCredentials", Upsertions=[upsertion])
    return upsertion


EXAMPLES: dict[str, Callable[[Scope], Message]] = {
    # Records.
    "Produce": lambda s: s.written_topic().produce(batch()),
    "Produce/idempotent": lambda s: s.producer(transactional=False).initialized().written().produce(),
    "Fetch": lambda s: s.topic().fetch(),
    "Fetch/incremental": incremental_fetch,
    "ListOffsets": lambda s: s.topic().list_offsets(RECORD_TIME_MS + 1),
    "OffsetForLeaderEpoch": lambda s: {"ReplicaId": -1, "Topics": s.topic().partition()},
    "DeleteRecords": delete_records,
    "DescribeProducers": describe_producers,
    # Topics.
    "Metadata": lambda s: {"Topics": [{"Name": s.topic().name}], "AllowAutoTopicCreation": False},
    "DescribeTopicPartitions": lambda s: {"Topics": s.topic().entry(), "Cursor": {"TopicName": s.topic().name}},
    "DescribeTopicPartitions/first": lambda s: {"Topics": s.topic().entry()},
    "CreateTopics": lambda s: s.new_topic().creation(NumPartitions=1, ReplicationFactor=1, Configs=RETENTION),
    "CreateTopics/assigned": lambda s: s.new_topic().creation(Assignments=[{"BrokerIds": [1]}]),
    "CreatePartitions": create_partitions,
    "DeleteTopics": lambda s: s.new_topic().create(1).deletion(),
    "DeleteTopics/id": lambda s: {"Topics": [{"TopicId": s.new_topic().create(1).id}], "TimeoutMs": TIMEOUT_MS},
    "ElectLeaders": lambda s: {"TopicPartitions": s.topic().entry(Partitions=[0])},
    "AlterPartitionReassignments": lambda s: {"Topics": s.topic().partition(Replicas=[1])},
    "ListPartitionReassignments": lambda s: {"Topics": s.topic().entry(PartitionIndexes=[0])},
    "AlterReplicaLogDirs": alter_log_dirs,
    "DescribeLogDirs": lambda s: {"Topics": s.topic().entry(Partitions=[0])},
    # Configs.
    "DescribeConfigs": lambda s: {"Resources": s.topic().resource(ConfigurationKeys=TOPIC_CONFIGS)},
    "AlterConfigs": alter_topic,
    "IncrementalAlterConfigs": alter_topic,
    "IncrementalAlterConfigs/group": alter_group,
    "IncrementalAlterConfigs/broker": lambda _: {"Resources": [
        {"ResourceType": BROKER, "ResourceName": "1", "Configs": [{"Name": "log.retention.ms", "ConfigOperation": 1}]}
    ], "ValidateOnly": True},
    "IncrementalAlterConfigs/logger": lambda _: {"Resources": [
        {"ResourceType": BROKER_LOGGER, "ResourceName": "1", "Configs": [{"Name": "root", "Value": "WARN"}]}
    ], "ValidateOnly": True},
    "ListConfigResources": lambda s: {"ResourceTypes": [s.topic().resource()[0]["ResourceType"]]},
    # The cluster.
    "ApiVersions": lambda _: {"ClientSoftwareName": "differential", "ClientSoftwareVersion": "1.0"},
    "ApiVersions/addressed": lambda s: {
        "ClientSoftwareName": "differential", "ClientSoftwareVersion": "1.0",
        "ClusterId": s.pair.require("DescribeCluster")["ClusterId"], "NodeId": 1,
    },
    "DescribeCluster": lambda _: {},
    "DescribeQuorum": lambda _: {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]},
    "UnregisterBroker": lambda _: {"BrokerId": 7},
    "UnregisterController": lambda _: {"ControllerId": 7},
    "AddRaftVoter": lambda _: {
        "ClusterId": None, "TimeoutMs": TIMEOUT_MS, "VoterId": 7, "VoterDirectoryId": UNKNOWN_UUID,
        "Listeners": [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 0}],
    },
    "RemoveRaftVoter": lambda _: {"ClusterId": None, "VoterId": 7, "VoterDirectoryId": UNKNOWN_UUID},
    "UpdateFeatures": lambda _: {"FeatureUpdates": [{"Feature": "transaction.version", "MaxVersionLevel": 2}]},
    # Security.
    "SaslHandshake": lambda _: {"Mechanism": "PLAIN"},
    "SaslAuthenticate": lambda _: {"AuthBytes": b"token"},
    "CreateAcls": lambda s: {"Creations": [acl(s)]},
    "DescribeAcls": created_acl,
    "DeleteAcls": lambda s: {"Filters": [created_acl(s)]},
    "AlterClientQuotas": alter_quotas,
    "AlterClientQuotas/percentage": lambda s: alter_quotas(s, "request_percentage"),
    "AlterClientQuotas/mutations": lambda s: alter_quotas(s, "controller_mutation_rate"),
    "DescribeClientQuotas": describe_quotas,
    "AlterUserScramCredentials": lambda s: {"Upsertions": [credential(s)]},
    "AlterUserScramCredentials/delete": lambda s: {"Deletions": [stored_credential(s)]},
    "DescribeUserScramCredentials": lambda s: {"Users": [stored_credential(s)]},
    "CreateDelegationToken": lambda _: {"Renewers": [USER], "MaxLifetimeMs": -1},
    "RenewDelegationToken": lambda _: {"Hmac": b"hmac", "RenewPeriodMs": -1},
    "ExpireDelegationToken": lambda _: {"Hmac": b"hmac", "ExpiryTimePeriodMs": -1},
    "DescribeDelegationToken": lambda _: {"Owners": [USER]},
    # Groups.
    "FindCoordinator": lambda _: {"Key": "key", "CoordinatorKeys": ["key"]},
    "JoinGroup": lambda s: s.member("instance").join(),
    "JoinGroup/again": lambda s: s.member().stable().join(),
    "SyncGroup": lambda s: s.member().joined().sync(),
    "Heartbeat": lambda s: s.member().stable().identity(),
    "LeaveGroup": lambda s: s.member("instance").stable().leave(),
    "OffsetCommit": lambda s: s.member().commit(),
    "OffsetCommit/member": lambda s: s.member().stable().commit(),
    "OffsetFetch": lambda s: s.member().committed().fetch_offsets(),
    "OffsetDelete": lambda s: s.member().committed().delete_offset(),
    "DescribeGroups": lambda s: {"Groups": [s.member("instance").stable().group]},
    "DeleteGroups": lambda s: {"GroupsNames": [s.member().committed().group]},
    "ListGroups": list_groups,
    "ConsumerGroupHeartbeat": lambda s: s.member().first_heartbeat(),
    "ConsumerGroupHeartbeat/again": lambda s: s.member().consuming().heartbeat(),
    "ConsumerGroupDescribe": lambda s: {"GroupIds": [s.member("instance").consuming().group]},
    # Share groups.
    "ShareGroupHeartbeat": lambda s: s.worker().positioned().heartbeat(),
    "ShareGroupHeartbeat/again": lambda s: s.worker().positioned().joined().heartbeat(),
    "ShareGroupDescribe": lambda s: {"GroupIds": [s.worker().positioned().joined().group]},
    "ShareFetch": lambda s: s.worker().positioned().holding().fetch((0, 1, ACCEPT)),
    "ShareAcknowledge": lambda s: s.worker().positioned().holding().acknowledge((0, 1, ACCEPT)),
    "DescribeShareGroupOffsets": lambda s: s.worker().positioned(1).describe_offsets(),
    "AlterShareGroupOffsets": lambda s: s.worker().alter_offsets(1, partitions=1),
    "DeleteShareGroupOffsets": lambda s: s.worker().positioned().delete_offsets(),
    # Streams groups.
    "StreamsGroupHeartbeat": lambda s: s.stream_thread().heartbeat(),
    "StreamsGroupHeartbeat/again": lambda s: s.stream_thread().joined().heartbeat(),
    "StreamsGroupDescribe": lambda s: {"GroupIds": [s.stream_thread("instance").joined().group]},
    # Transactions.
    "InitProducerId": lambda s: s.producer(transactional=False).init(),
    "InitProducerId/again": lambda s: s.producer().initialized().init(),
    "AddPartitionsToTxn": lambda s: s.producer().initialized().add_partition(),
    "AddOffsetsToTxn": lambda s: s.producer().initialized().identity() | {"GroupId": s.name()},
    "Produce/transactional": lambda s: s.producer().initialized().written().produce(),
    "TxnOffsetCommit": commit_in_transaction,
    "EndTxn": lambda s: s.producer().initialized().written().identity(),
    "WriteTxnMarkers": write_markers,
    "DescribeTransactions": lambda s: {"TransactionalIds": [s.producer().initialized().written().name]},
    "ListTransactions": list_transactions,
}
