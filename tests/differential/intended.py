"""The one list of intended differences from Apache Kafka. Each entry is narrow and gives its reason.

A bug in Vltava does not belong here.
"""

from collections.abc import Iterable

from mismatch import Intended, Mismatch

SETTINGS: list[Intended] = [
    Intended(
        reason="Failures are detected sooner, and data does not live in a temporary directory.",
        subject="setting", path="default",
        case=r"broker\.(heartbeat\.interval|session\.timeout)\.ms|controller\.quorum\.election\.timeout\.ms|log\.dir",
    ),
    Intended(
        reason="A security setting that is not enforced stops the start.",
        subject="setting", path="starts", vltava=".* is a security setting .*",
        case=r"(ssl\.|authorizer\.|connections\.max\.reauth).*",
    ),
    Intended(
        reason="A TLS or SASL setting is checked only if a listener uses it.",
        subject="setting", path="starts", kafka="False", vltava="True",
        case=r"(ssl|sasl)\.[\w.]+\.(class|algorithm)=nonsense|connection\.failed\.authentication\.delay\.ms=.*",
    ),
    Intended(
        reason="A frame may exceed its pool, so a limit below socket.request.max.bytes works.",
        subject="setting", path="starts", kafka="False", vltava="True", case=r"queued\.max\.request\.bytes=1",
    ),
    Intended(
        reason="An empty security setting counts as unset.",
        subject="setting", path="starts", vltava="True",
        case=r"((ssl|sasl|delegation\.token|principal|connections\.max\.reauth)\.[\w.]+|.*\.policy\.class\.name)=",
    ),
    Intended(
        reason="An empty optional setting counts as unset, and empty list elements are skipped.",
        subject="setting", path="starts", vltava="True",
        case=r"(advertised\.listeners|controller\.quorum\.voters|inter\.broker\.listener\.name|log\.dirs)=|.*, ?",
    ),
    Intended(
        reason="node.id overrides broker.id, and a controller ignores client listeners, so nodes can share a file.",
        subject="setting", path="starts", vltava="True", case=r"broker\.id=-?\d+|process\.roles=controller",
    ),
    Intended(
        reason="Kafka derives these lower bounds from settings that have no effect in Vltava.",
        subject="setting", path="starts", vltava="True",
        case=r"(connections\.max\.idle|replica\.lag\.time\.max)\.ms=(-\d+|0|1)",
    ),
    Intended(
        reason="The cleaner allocates memory as needed, so it does not require 1 MiB for each thread.",
        subject="setting", path="starts", vltava="True",
        case=r"log\.cleaner\.(dedupe\.buffer\.size=(-\d+|0|1)|threads=(0|2147483647))",
    ),
    Intended(
        reason="Java classes cannot be loaded. Kafka loads this one only after validation.",
        subject="setting", path="starts", case=r"replica\.selector\.class=nonsense",
    ),
    Intended(
        reason="This setting exists only for Kafka's own tests.",
        subject="setting", path="creates topic", case=r"internal\.segment\.bytes=.*",
    ),
    Intended(
        reason="NaN passes Kafka's range check only because every comparison with it is false.",
        subject="setting", case=r".*cleanable(\.dirty)?\.ratio=NaN",
    ),
    Intended(
        reason="An unknown assignor may be a Java class that Kafka could load. It is skipped with a warning.",
        subject="setting", path="starts", vltava="True", case=r"group\.consumer\.assignors=nonsense",
    ),
    Intended(
        reason="Share groups allow wider ranges, such as short locks. The bounds apply only to a group's own configs.",
        subject="setting", path="starts", kafka="False", vltava="True",
        case=r"group\.share\.[a-z.]+\.(ms|limit|locks|sessions)=[1-9]\d*",
    ),
    Intended(
        reason="Earlier releases start with these values. The bounds of streams groups apply to a group's own configs.",
        subject="setting", path="starts", kafka="False", vltava="True",
        case=r"group\.streams\.[a-z.]+\.(ms|replicas)=[1-9]\d*",
    ),
]

# Requests and responses.

SERVER_ERROR = "UNKNOWN_SERVER_ERROR"

REQUESTS: list[Intended] = [
    # What Vltava does not have, or has in addition.
    Intended(
        subject="ApiVersions", vltava="absent",
        path=r"ApiKeys\[93\]", reason="Kafka stores descriptions of topologies only with a plugin, which is Java.",
    ),
    Intended(
        subject="ApiVersions", path=r"ApiKeys\[8[3-7]\]", vltava="absent",
        reason="Only Kafka's brokers send these, to the share coordinator. Vltava has none (ADR 17).",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[metadata\.version\]\.M\w+", vltava="30",
        reason="The level is fixed at 4.3-IV0. Tools before Kafka 4.4 know no later one.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[kraft\.version\]", vltava="absent",
        reason="This feature versions Kafka's own metadata log.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[mirror\.version\]", kafka="absent",
        reason="Kafka's brokers do not mirror other clusters.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[remote\.storage\.version\]", kafka="absent",
        reason="Kafka keeps remote segments in a topic, which needs no feature level.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[schema\.version\]", kafka="absent",
        reason="Kafka's brokers have no schema registry.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[security\.version\]", kafka="absent",
        reason="Kafka's metadata.version covers the records of ACLs, SCRAM credentials and quotas.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[share\.state\.version\]", kafka="absent",
        reason="Kafka stores the state of share partitions in another format.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[storage\.version\]", kafka="absent",
        reason="Kafka has no journal in its log directories.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[controller\.version\]", kafka="absent",
        reason="It enables changes of voters, like Kafka's kraft.version, and reports of full disks.",
    ),
    Intended(
        subject="ApiVersions", path=r"\w+Features\[balancer\.version\]", kafka="absent",
        reason="Kafka has no balancer.",
    ),
    Intended(
        subject="AddRaftVoter|RemoveRaftVoter", kafka="UNSUPPORTED_VERSION",
        vltava="REQUEST_TIMED_OUT|VOTER_NOT_FOUND|DUPLICATE_VOTER",
        reason="Vltava can change a quorum that was formed from controller.quorum.voters. Kafka cannot.",
    ),
    Intended(
        subject="AddRaftVoter", case=r".* Listeners\.Name=.*", kafka="INVALID_REQUEST", vltava="REQUEST_TIMED_OUT",
        reason="Vltava identifies the new voter's listener by its port, not by its name.",
    ),
    Intended(
        subject="CreateTopics|DescribeConfigs", path=r".*Configs\[vltava\.[a-z.]+\]", kafka="absent",
        reason="Vltava has topic configs of its own.",
    ),
    Intended(
        subject="ApiVersions", path=r"SupportedFeatures\[eligible.leader.replicas.version\](.MinVersion)?",
        kafka="0|absent", reason="Eligible leader replicas cannot be turned off.",
    ),
    Intended(
        subject="UpdateFeatures", case=r".*\.version=0 type [23]", vltava="INVALID_UPDATE_VERSION",
        reason="Level 0 would admit nodes that cannot read what the feature has stored.",
    ),
    Intended(
        subject="IncrementalAlterConfigs", kafka="INVALID_REQUEST", vltava="NONE",
        case=r"v1 dynamic log\.((retention|roll|roll\.jitter)\.hours|flush\.scheduler\.interval\.ms)",
        reason="Every synonym of a dynamic setting can change at run time. Kafka accepts only the first.",
    ),
    Intended(
        subject="Fetch", case=r".*[ .]ReplicaId=(0|1|2|max)",
        reason="Followers replicate over gRPC. A Fetch that claims a broker id is refused outside any session.",
    ),
    Intended(
        subject="DescribeQuorum", path=r".*\.ReplicaDirectoryId", kafka="[0-]+",
        reason="Vltava tracks the directory ids of static voters too, to detect a wiped one.",
    ),
    Intended(
        subject="FindCoordinator", case="v6 .* KeyType=2", vltava="COORDINATOR_NOT_AVAILABLE",
        reason="There is no share coordinator, so its keys are not validated.",
    ),
    Intended(
        subject="CreateAcls|AlterClientQuotas|AlterUserScramCredentials", case=r".*(=longest|\.Salt=long)",
        vltava="INVALID_REQUEST|UNACCEPTABLE_CREDENTIAL", reason="Stored names and salts are limited to 1,024 bytes.",
    ),
    # Where Vltava is deliberately safer or more informative.
    Intended(
        subject="IncrementalAlterConfigs", case=".* as nobody: .*/broker Resources.ResourceName=unknown",
        kafka="INVALID_REQUEST", vltava="CLUSTER_AUTHORIZATION_FAILED",
        reason="Vltava authorizes a change of broker configs before it validates the broker id.",
    ),
    Intended(
        subject="(Create|Describe|Delete)Acls", case=r".*(Type|TypeFilter|Operation)=0", kafka="closed",
        reason="Kafka closes the connection on the code UNKNOWN. Vltava answers as for any other undefined code.",
    ),
    Intended(
        subject="AlterClientQuotas", case=r".*\.Value=(nan|inf)", kafka="NONE", vltava="INVALID_REQUEST",
        reason="A quota must be a finite number.",
    ),
    Intended(
        subject="DescribeClientQuotas", case=".* Entries=twice", kafka="NONE", vltava="absent",
        reason="Both refuse a repeated entity, but Kafka applies its first alteration all the same.",
    ),
    Intended(
        subject="InitProducerId|DescribeTransactions|Fetch",
        case=r".* InitProducerId from (older|newer)-epoch in ongoing(-v2)?",
        reason="Kafka aborts the open transaction before it checks the epoch. In Vltava a zombie changes nothing.",
    ),
    Intended(
        subject="InitProducerId|EndTxn", case=".* from older-epoch in (committed|aborted)",
        kafka="NONE|INVALID_TXN_STATE", vltava="PRODUCER_FENCED|INVALID_PRODUCER_EPOCH",
        reason="Once the new epoch has been used, the old one is a zombie's. Kafka takes its request for a retry.",
    ),
    Intended(
        subject="Produce", case=r".* Records seed \d+ sequence [1-9]\d* step \d+",
        kafka="OUT_OF_ORDER_SEQUENCE_NUMBER", vltava="NOT_ENOUGH_REPLICAS",
        reason="After a leader change, a batch may be ahead of its predecessor's retry, and is retried too (ADR 12).",
    ),
    Intended(
        subject="Produce", case=".* Produce/plain from newer-epoch in ongoing(-v2)?",
        kafka="OUT_OF_ORDER_SEQUENCE_NUMBER", vltava="INVALID_TXN_STATE",
        reason="The batch has both faults. Vltava reports the one that resending cannot fix.",
    ),
    Intended(
        subject="Produce", case=r".*/transactional .*ProducerId=(min|-\d)", kafka="NONE",
        vltava="INVALID_PRODUCER_ID_MAPPING",
        reason="Kafka stores a transactional batch without a producer id, which no marker can ever end.",
    ),
    Intended(
        subject="WriteTxnMarkers", case=r".*Producer(Id|Epoch)=(min|-\d)", vltava="INVALID_REQUEST",
        reason="A marker needs a producer. Kafka stores it, throws or reports a stale epoch, depending on the value.",
    ),
    Intended(
        subject="ListTransactions", case=".*Pattern=longest", vltava="INVALID_REGULAR_EXPRESSION",
        reason="A compiled pattern is limited to 1 MiB.",
    ),
    Intended(
        subject="AddPartitionsToTxn|DescribeTransactions", case=".*=twice", kafka="NONE NONE", vltava="NONE",
        reason="A repeated entry is answered once, so that a small request cannot cause a huge response.",
    ),
    Intended(
        subject="AddPartitionsToTxn", case=r".*\.Partitions=empty", kafka="NONE", vltava="absent",
        reason="For the same reason the response lists the distinct partitions, and no topic without one.",
    ),
    Intended(
        subject="Produce|Fetch", case=r".* Produce\S* TopicData(.PartitionData)?=twice",
        path=r"Responses(.PartitionResponses|.Partitions.(Records|HighWatermark|LastStableOffset))?",
        reason="Of two batches for one partition Kafka silently drops the first. Vltava appends and answers both.",
    ),
    Intended(
        subject="Produce", path=r".*\.LogAppendTimeMs", kafka=r"\d+", vltava="-1",
        reason="For a duplicate batch Kafka reports its CreateTime as the append time. The protocol specifies -1.",
    ),
    Intended(
        subject="CreatePartitions", case=r"v\d __(consumer_offsets|transaction_state)", vltava="INVALID_PARTITIONS",
        reason="Coordinators are found by partition count, so more partitions would hide the existing state.",
    ),
    Intended(
        subject="CreatePartitions", case=".* Topics.Count=max", kafka="POLICY_VIOLATION",
        vltava="INVALID_REPLICA_ASSIGNMENT", reason="The count is too large, and it does not match the assignments.",
    ),
    Intended(
        subject="DescribeConfigs", path=r"Results.Configs\[retention.ms\].Synonyms", kafka="absent",
        reason="Kafka omits log.retention.hours even when the value comes from it.",
    ),
    Intended(
        subject="AlterReplicaLogDirs", case=".*Name=(longest|longest-topic|too-long-topic)",
        kafka="INVALID_TOPIC_EXCEPTION", vltava="UNKNOWN_TOPIC_OR_PARTITION",
        reason="Kafka cannot move a replica whose future directory name would be too long. Vltava shortens the name.",
    ),
    Intended(
        subject="Fetch", case=".* ClusterId=non-utf-8", path="Connection", vltava="closed",
        reason="Invalid UTF-8 is not replaced inside tagged fields. Only KRaft replicas send this one.",
    ),
    Intended(
        subject="ListOffsets", case=".* largest timestamp was deleted", path=r".*\.(Offset|Timestamp)",
        reason="Kafka returns an offset below the log start offset. Vltava searches the remaining records.",
    ),
    Intended(
        subject="DescribeGroups", kafka="NONE", vltava="GROUP_ID_NOT_FOUND",
        case=r".* (JoinGroup Protocol(s|Type)=empty|LeaveGroup from \S+ in classic-pending)",
        reason="A JoinGroup that never produces a member leaves no empty group behind.",
    ),
    Intended(
        subject="OffsetFetch", case=r".* JoinGroup from \S+ in consumer-empty", path="Groups.Topics", kafka="absent",
        reason="After refusing this JoinGroup, Kafka no longer returns the group's committed offsets.",
    ),
    Intended(
        subject="OffsetFetch", case="v3 not the coordinator", kafka="NOT_COORDINATOR", vltava="closed",
        reason="After ApiVersions 0, this is aiokafka's request. It takes the error to mean that there are no offsets.",
    ),
    Intended(
        subject="ConsumerGroupHeartbeat", case=".*/join from member in consumer-static",
        kafka="UNRELEASED_INSTANCE_ID", vltava="NONE",
        reason="A static member may repeat its own join after a lost response. Kafka's error is fatal to it.",
    ),
    Intended(
        subject="ConsumerGroup(Heartbeat|Describe)", case=".*/join from other-instance in consumer-static-away",
        path=r"(Groups.Members.)?Assignment.TopicPartitions", kafka="absent",
        reason="A member that returns under another instance id gets its partitions at once.",
    ),
    Intended(
        subject="ConsumerGroupHeartbeat", case=".*/again SubscribedTopicRegex=.*", path="MemberEpoch",
        reason="Vltava resolves a pattern within the heartbeat. Kafka does so later, and bumps the epoch then.",
    ),
    Intended(
        subject="ConsumerGroup(Heartbeat|Describe)", case=".*/join from stranger in classic-(static|replaced)",
        path=".*Epoch", kafka="1", vltava="2",
        reason="An upgrade always computes a new target assignment, because the classic one may be incomplete.",
    ),
    Intended(
        subject="ConsumerGroupDescribe", path="Groups.AssignmentEpochWhileEmpty",
        reason="Kafka 4.4 advances it when the last member leaves. Vltava, like Kafka 4.3, does so at the next join.",
    ),
    Intended(
        subject="OffsetCommit", case=".* downgraded before rejoining", kafka="ILLEGAL_GENERATION", vltava="NONE",
        reason="A downgraded group takes its members' generation, not the group epoch, so they can still commit.",
    ),
    Intended(
        subject="Metadata", case="v[0-3] Metadata Topics.Name=(unknown|longest-topic)",
        kafka="UNKNOWN_TOPIC_OR_PARTITION", vltava="NONE",
        reason="Vltava waits for a topic that it creates automatically, which saves the client a retry.",
    ),
    # Streams groups.
    Intended(
        subject="StreamsGroupHeartbeat", path="EndpointInformationEpoch", vltava=r"[1-9]\d*",
        reason="The epoch is a hash of the endpoints. Kafka's counter misses a leave, and restarts after a failover.",
    ),
    Intended(
        subject="StreamsGroupHeartbeat", case=r".*/again ActiveTasks\S*", path=r"\w+Tasks", kafka="None",
        reason="A member that reports other tasks than its own gets them again, because it may have missed a response.",
    ),
    Intended(
        subject="StreamsGroupHeartbeat", case=r".* (ProcessId|UserEndpoint.Host|Topology\S*SubtopologyId)=longest",
        kafka="NONE", vltava="INVALID_REQUEST|STREAMS_INVALID_TOPOLOGY", reason="These names have lower limits.",
    ),
    Intended(
        subject="StreamsGroupHeartbeat", case=r".* (ClientTags=twice|Topology.Epoch=(min|-\d))", kafka=SERVER_ERROR,
        vltava="NONE", reason="Kafka throws on a repeated tag and on a negative topology epoch.",
    ),
    Intended(
        subject="StreamsGroupHeartbeat", case=r".* Topology.Subtopologies(=twice|.CopartitionGroups.*)",
        kafka=SERVER_ERROR, vltava="STREAMS_INVALID_TOPOLOGY",
        reason="Kafka throws on a repeated subtopology and on an index without a topic.",
    ),
    Intended(
        subject="StreamsGroupDescribe", case=r".*\.SourceTopics=twice", path=r".*\.SourceTopics",
        reason="Kafka lists a repeated source topic twice until the group's second heartbeat.",
    ),
    Intended(
        subject="StreamsGroupDescribe", case=r".* Task(End)?Offsets\.\S+", path=r"Groups.Members.Task(End)?Offsets",
        vltava="absent", reason="Offsets of subtopologies that the topology lacks are not kept.",
    ),
    Intended(
        subject="StreamsGroupDescribe", path=r"Groups.Topology.Subtopologies.\w+Topics.Partitions", kafka="0",
        reason="Kafka shows the derived partition counts only from a group's second heartbeat on.",
    ),
    Intended(
        subject="AlterPartitionReassignments|AlterReplicaLogDirs",
        case=r".* cordoned (reassignment from \[1, 2\].*|directory)",
        kafka="INVALID_REPLICA_ASSIGNMENT", vltava="NONE",
        reason="A replica may stay where it is on a cordoned directory, as in earlier releases. None may move there.",
    ),
    # Share groups.
    Intended(
        subject="ShareFetch", case=".* batches of .* at delivery limit 2", path=r".*\.(Acquired)?Records",
        vltava="absent",
        reason="The last delivery has one record with any limit, so that a failing record takes no others with it.",
    ),
    Intended(
        subject="ShareFetch", case=r".* batches of \[1, 1, 1, 1\] at delivery limit [45]",
        path=r".*\.(Acquired)?Records", vltava="absent",
        reason="Kafka halves the range that was first acquired, which is not kept. Deliveries may be smaller.",
    ),
    Intended(
        subject="DescribeShareGroupOffsets", case=r"(?!.*ShareGroup).*", path=r".*\.StartOffset",
        kafka=r"\d+", vltava=r"[1-9]\d*",
        reason="After an acknowledgement, Kafka reports the start offset from before it. The lag is the same.",
    ),
    Intended(
        subject="ShareGroupHeartbeat", case=".* ShareGroupHeartbeat GroupId=.*", path="Assignment.TopicPartitions",
        kafka="absent", reason="A new group's first heartbeat has the assignment. Kafka first creates the state.",
    ),
    Intended(
        subject="ShareGroupHeartbeat|AlterShareGroupOffsets", case=".* GroupId=longest", vltava="INVALID_GROUP_ID",
        reason="Each write of a share partition repeats the group id, so it is limited to 1,024 bytes.",
    ),
    Intended(
        subject="ShareAcknowledge", case=".* gap of (accepted|rejected)", kafka="INVALID_RECORD_STATE", vltava="NONE",
        reason="A finished offset has no state, so it cannot be told from a gap. Neither changes anything.",
    ),
    Intended(
        subject="Share(Fetch|Acknowledge)", case=r".*\.PartitionIndex=1", kafka="UNKNOWN_TOPIC_OR_PARTITION",
        vltava="INVALID_RECORD_STATE", reason="The error does not depend on whether the share partition is loaded.",
    ),
    Intended(
        subject="Share(Fetch|Acknowledge)", case=r".*( Topics(.Partitions)?=twice|\.FirstOffset=-1)", kafka="NONE",
        vltava="INVALID_REQUEST", reason="Kafka ignores the first of two entries for a partition, and the offset -1.",
    ),
    Intended(
        subject="ShareFetch", case=".* MaxBytes=0", path=r".*\.(Acquired)?Records", kafka="absent",
        reason="As in Fetch, the first batch is delivered whatever the limit. Kafka does so from a limit of 1.",
    ),
    Intended(
        subject="ShareFetch", case=r".* MaxWaitMs=(min|-?\d)", path=r".*\.(Acquired)?Records", kafka="absent",
        reason="Available records are delivered however short the wait. A busy Kafka sometimes returns none.",
    ),
    Intended(
        subject=r"\w+ShareGroupOffsets", case=".*=twice", kafka="NONE", vltava="NONE NONE",
        reason="Each entry of the request is answered. Kafka merges repeated ones.",
    ),
    Intended(
        subject="DescribeShareGroupOffsets", case=r".* Alter\S+ \S+\.(StartOffset=(min|max|-2)|PartitionIndex=1)",
        path=r".*\.(StartOffset|Lag)", vltava="-1|0",
        reason="Every negative start offset means none, and the lag is 0 past the log's end. Kafka only subtracts.",
    ),
    Intended(
        subject="ShareGroupHeartbeat", case=".*/older in share-bumped", path="Assignment", kafka="None",
        reason="A member with the previous epoch has missed a response, so it gets its assignment again.",
    ),
    Intended(
        subject="ShareGroupDescribe", case=".*/leave in share-bumped", path="Groups.AssignmentEpoch",
        reason="No target assignment is stored, so its epoch is the group's. Kafka's follows at the next heartbeat.",
    ),
    Intended(
        subject="ShareGroupDescribe", case=r".* Alter\S+ Topics.Partitions(=empty|.PartitionIndex=(2|max))",
        kafka="NONE", vltava="GROUP_ID_NOT_FOUND", reason="A request that sets no offset leaves no empty group behind.",
    ),
    Intended(
        subject="AlterShareGroupOffsets", case=".* as Read.Group: .*", path="Responses.TopicId", vltava="[0-]+",
        reason="Kafka reveals the id, and so the existence, of a topic that it denies.",
    ),
    Intended(
        subject="ShareAcknowledge", case=r"v\d (follower|no replica)", kafka="UNKNOWN_TOPIC_OR_PARTITION|absent",
        path=r"NodeEndpoints|.*\.ErrorCode", vltava="NOT_LEADER_OR_FOLLOWER|NONE",
        reason="A broker that is not the leader names the leader, as it does in ShareFetch.",
    ),
    # Where Kafka fails with an unhandled exception, or returns a meaningless value.
    Intended(
        subject="ShareFetch", case=r".* (unknown group|ShareAcquireMode=.*|MaxBytes=(min|-\d))", kafka=SERVER_ERROR,
        reason="Kafka throws on a group without state, on an undefined mode and on a negative size limit.",
    ),
    Intended(
        subject="(Describe|Alter)ShareGroupOffsets", case=r".*\.(GroupId|Partition\S+)=(empty|min|-\d)",
        kafka=SERVER_ERROR, reason="Kafka throws on an empty group id or partition list, and on a negative partition.",
    ),
    Intended(
        subject=r"\w+", case=".*=longest", path=r".*ErrorCode", kafka=SERVER_ERROR,
        reason="Kafka cannot encode a message or an id that contains a string of 32,767 bytes. Vltava shortens those.",
    ),
    Intended(
        subject="AlterUserScramCredentials", case=".*SaltedPassword=empty", kafka=SERVER_ERROR,
        vltava="UNACCEPTABLE_CREDENTIAL", reason="Kafka throws on an empty key.",
    ),
    Intended(
        subject="Fetch|ListOffsets|IncrementalAlterConfigs", case=".*(IsolationLevel|ConfigOperation)=.*",
        kafka=SERVER_ERROR + "|FETCH_SESSION_TOPIC_ID_ERROR", vltava="INVALID_REQUEST",
        reason="Kafka throws on an undefined enum value, in Fetch after it has looked up the session.",
    ),
    Intended(
        subject="Fetch", case=r".*MaxBytes=(min|-\d)", kafka=SERVER_ERROR, vltava="NONE",
        reason="Kafka throws on a negative size limit. Vltava takes it as 0.",
    ),
    Intended(
        subject="Fetch", case=".* SessionId=(min|max)", kafka=SERVER_ERROR, vltava="NONE|FETCH_SESSION_ID_NOT_FOUND",
        reason="Kafka throws on a session id outside its cache shards. To Vltava it is an unknown session.",
    ),
    Intended(
        subject="Produce", case=r".*Records.(Length=max|Attributes=(1|2|5|max|-1|-2))", kafka=SERVER_ERROR,
        vltava="INVALID_RECORD", reason="Kafka throws on a length that overflows and on a body it cannot decompress.",
    ),
    Intended(
        subject="WriteTxnMarkers", case=".*TransactionVersion=-1", kafka=SERVER_ERROR, vltava="NONE",
        reason="Kafka throws on -1 and takes every other version below 2 for a classic transaction.",
    ),
    Intended(
        subject="Metadata", case="v1[23] Metadata Topics.Name=null",
        reason="Kafka throws on a topic with neither name nor id. Vltava refuses only that topic.",
    ),
    Intended(
        subject="DescribeTopicPartitions", case=".* Topics.Name=empty", kafka=SERVER_ERROR,
        vltava="INVALID_TOPIC_EXCEPTION", reason="Kafka throws on the empty topic name.",
    ),
    Intended(
        subject="DescribeTopicPartitions", case=".* Cursor.PartitionIndex=max", path="NextCursor", vltava="None",
        reason="Kafka's next cursor overflows.",
    ),
    Intended(
        subject="OffsetForLeaderEpoch", case=r".*\.LeaderEpoch=(min|-2)", vltava="-1",
        reason="Kafka reports an end offset for an epoch below -1, which cannot exist.",
    ),
    Intended(
        subject="JoinGroup", case=".* (Protocols=twice|Protocols.Metadata=long)", kafka=SERVER_ERROR, vltava="NONE",
        reason="Kafka throws on a repeated protocol and on this malformed subscription.",
    ),
    Intended(
        subject="JoinGroup", case=".* from other-instance in classic-pending", kafka=SERVER_ERROR,
        vltava="UNKNOWN_MEMBER_ID", reason="Kafka throws when a pending dynamic member returns with an instance id.",
    ),
]


def is_intended(mismatch: Mismatch) -> bool:
    return any(entry.covers(mismatch) for entry in SETTINGS + REQUESTS)


def assert_all_intended(mismatches: Iterable[Mismatch]) -> None:
    """Fails with every mismatch that the list does not cover."""
    unintended = [str(mismatch) for mismatch in mismatches if not is_intended(mismatch)]
    assert not unintended, f"{len(unintended)} differences from Kafka:\n" + "\n".join(unintended)
