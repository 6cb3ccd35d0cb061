//! The positions of arrays and strings in each request, according to Kafka's message schemas.
//!
//! The generated decoders allocate as they read and accept no overall limit. These layouts let a request be measured
//! first. They omit tagged fields, which carry their own lengths; no known tagged field of a request holds an array.

use crate::versions::ApiKey;

/// A field, and the versions that have it.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub kind: Kind,
    pub first_version: i16,
    pub last_version: i16,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Adjacent numbers, booleans and UUIDs, of this many bytes together.
    Fixed(usize),
    String,
    /// Records or other opaque bytes.
    Bytes,
    /// A partition's broker ids. Unlike the elements of other arrays, they are not served one by one.
    Replicas,
    /// An array of numbers of this many bytes each.
    Numbers(usize),
    Strings,
    Structs(&'static [Field]),
    NullableStruct(&'static [Field]),
}

impl Field {
    const fn new(kind: Kind) -> Self {
        Self { kind, first_version: 0, last_version: i16::MAX }
    }

    const fn since(self, first_version: i16) -> Self {
        Self { first_version, ..self }
    }

    const fn until(self, last_version: i16) -> Self {
        Self { last_version, ..self }
    }
}

const fn fixed(bytes: usize) -> Field {
    Field::new(Kind::Fixed(bytes))
}

const fn numbers(bytes: usize) -> Field {
    Field::new(Kind::Numbers(bytes))
}

const fn structs(fields: &'static [Field]) -> Field {
    Field::new(Kind::Structs(fields))
}

const STRING: Field = Field::new(Kind::String);
const STRINGS: Field = Field::new(Kind::Strings);
const BYTES: Field = Field::new(Kind::Bytes);
const REPLICAS: Field = Field::new(Kind::Replicas);
const UUID: Field = fixed(16);
const INDEXES: Field = numbers(4);
/// Topic names, each with partition indexes.
const TOPIC_INDEXES: Field = structs(&[STRING, INDEXES]);
/// Topic ids, each with partitions and their acknowledgement batches. An array of 8-bit types is measured as a string.
const ACKNOWLEDGEMENTS: Field = structs(&[UUID, structs(&[fixed(4), structs(&[fixed(16), STRING])])]);

const PAIRS: Field = structs(&[STRING, STRING]);
/// Subtopology ids, each with partitions.
const TASKS: Field = structs(&[STRING, INDEXES]);
const TASK_OFFSETS: Field = structs(&[STRING, fixed(12)]);
const INTERNAL_TOPICS: Field = structs(&[STRING, fixed(6), PAIRS]);
const COPARTITION_GROUPS: Field = structs(&[numbers(2), numbers(2), numbers(2)]);
const SUBTOPOLOGIES: Field =
    structs(&[STRING, STRINGS, STRINGS, INTERNAL_TOPICS, STRINGS, INTERNAL_TOPICS, COPARTITION_GROUPS]);

const ACL: &[Field] = &[fixed(1), STRING, fixed(1), STRING, STRING, fixed(2)];

macro_rules! layouts {
    ($($api:ident: $fields:expr;)*) => {
        /// The fields of a request's body.
        pub(super) const fn of(api: ApiKey) -> &'static [Field] {
            match api {
                $(ApiKey::$api => {
                    const FIELDS: &[Field] = $fields;
                    FIELDS
                })*
            }
        }
    };
}

layouts! {
    Produce: &[STRING, fixed(6), structs(&[STRING.until(12), UUID.since(13), structs(&[fixed(4), BYTES])])];
    Fetch: &[
        fixed(4).until(14),
        fixed(13),
        fixed(8).since(7),
        structs(&[
            STRING.until(12),
            UUID.since(13),
            structs(&[fixed(16), fixed(8).since(5), fixed(4).since(9), fixed(4).since(12)]),
        ]),
        structs(&[STRING.until(12), UUID.since(13), INDEXES]).since(7),
        STRING.since(11),
    ];
    ListOffsets: &[
        fixed(4),
        fixed(1).since(2),
        structs(&[STRING, structs(&[fixed(12), fixed(4).since(4)])]),
        fixed(4).since(10),
    ];
    Metadata: &[structs(&[UUID.since(10), STRING]), fixed(1).since(4), fixed(1).since(8).until(10), fixed(1).since(8)];
    OffsetCommit: &[
        STRING,
        fixed(4),
        STRING,
        STRING.since(7),
        fixed(8).until(4),
        structs(&[STRING.until(9), UUID.since(10), structs(&[fixed(12), fixed(4).since(6), STRING])]),
    ];
    OffsetFetch: &[
        STRING.until(7),
        TOPIC_INDEXES.until(7),
        structs(&[STRING, STRING.since(9), fixed(4).since(9), structs(&[STRING.until(9), UUID.since(10), INDEXES])])
            .since(8),
        fixed(1).since(7),
    ];
    FindCoordinator: &[STRING.until(3), fixed(1).since(1), STRINGS.since(4)];
    JoinGroup: &[
        STRING,
        fixed(4),
        fixed(4).since(1),
        STRING,
        STRING.since(5),
        STRING,
        structs(&[STRING, BYTES]),
        STRING.since(8),
    ];
    Heartbeat: &[STRING, fixed(4), STRING, STRING.since(3)];
    LeaveGroup: &[STRING, STRING.until(2), structs(&[STRING, STRING, STRING.since(5)]).since(3)];
    SyncGroup: &[STRING, fixed(4), STRING, STRING.since(3), STRING.since(5), STRING.since(5), structs(&[STRING, BYTES])];
    DescribeGroups: &[STRINGS, fixed(1).since(3)];
    ListGroups: &[STRINGS.since(4), STRINGS.since(5)];
    SaslHandshake: &[STRING];
    ApiVersions: &[STRING.since(3), STRING.since(3), STRING.since(5), fixed(4).since(5)];
    CreateTopics: &[structs(&[STRING, fixed(6), structs(&[fixed(4), REPLICAS]), structs(&[STRING, STRING])]), fixed(5)];
    DeleteTopics: &[structs(&[STRING, UUID]).since(6), STRINGS.until(5), fixed(4)];
    DeleteRecords: &[structs(&[STRING, structs(&[fixed(12)])]), fixed(4)];
    InitProducerId: &[STRING, fixed(4), fixed(10).since(3)];
    OffsetForLeaderEpoch: &[fixed(4).since(3), structs(&[STRING, structs(&[fixed(12)])])];
    AddPartitionsToTxn: &[
        structs(&[STRING, fixed(11), TOPIC_INDEXES]).since(4),
        STRING.until(3),
        fixed(10).until(3),
        TOPIC_INDEXES.until(3),
    ];
    AddOffsetsToTxn: &[STRING, fixed(10), STRING];
    EndTxn: &[STRING, fixed(11)];
    WriteTxnMarkers: &[structs(&[fixed(11), TOPIC_INDEXES, fixed(4), fixed(1).since(2)])];
    TxnOffsetCommit: &[
        STRING,
        STRING,
        fixed(10),
        fixed(4).since(3),
        STRING.since(3),
        STRING.since(3),
        structs(&[STRING.until(5), UUID.since(6), structs(&[fixed(12), fixed(4).since(2), STRING])]),
    ];
    DescribeAcls: ACL;
    CreateAcls: &[structs(ACL)];
    DeleteAcls: &[structs(ACL)];
    DescribeConfigs: &[structs(&[fixed(1), STRING, STRINGS]), fixed(1), fixed(1).since(3)];
    AlterConfigs: &[structs(&[fixed(1), STRING, structs(&[STRING, STRING])]), fixed(1)];
    AlterReplicaLogDirs: &[structs(&[STRING, TOPIC_INDEXES])];
    DescribeLogDirs: &[TOPIC_INDEXES];
    SaslAuthenticate: &[BYTES];
    CreatePartitions: &[structs(&[STRING, fixed(4), structs(&[REPLICAS])]), fixed(5)];
    CreateDelegationToken: &[STRING.since(3), STRING.since(3), structs(&[STRING, STRING]), fixed(8)];
    RenewDelegationToken: &[BYTES, fixed(8)];
    ExpireDelegationToken: &[BYTES, fixed(8)];
    DescribeDelegationToken: &[structs(&[STRING, STRING])];
    DeleteGroups: &[STRINGS];
    ElectLeaders: &[fixed(1).since(1), TOPIC_INDEXES, fixed(4)];
    IncrementalAlterConfigs: &[structs(&[fixed(1), STRING, structs(&[STRING, fixed(1), STRING])]), fixed(1)];
    AlterPartitionReassignments: &[fixed(4), fixed(1).since(1), structs(&[STRING, structs(&[fixed(4), REPLICAS])])];
    ListPartitionReassignments: &[fixed(4), TOPIC_INDEXES];
    OffsetDelete: &[STRING, structs(&[STRING, structs(&[fixed(4)])])];
    DescribeClientQuotas: &[structs(&[STRING, fixed(1), STRING]), fixed(1)];
    AlterClientQuotas: &[structs(&[structs(&[STRING, STRING]), structs(&[STRING, fixed(9)])]), fixed(1)];
    DescribeUserScramCredentials: &[structs(&[STRING])];
    AlterUserScramCredentials: &[structs(&[STRING, fixed(1)]), structs(&[STRING, fixed(5), BYTES, BYTES])];
    DescribeQuorum: &[structs(&[STRING, structs(&[fixed(4)])])];
    UpdateFeatures: &[fixed(4), structs(&[STRING, fixed(3)]), fixed(1).since(1)];
    DescribeCluster: &[fixed(1), fixed(1).since(1), fixed(1).since(2)];
    DescribeProducers: &[TOPIC_INDEXES];
    UnregisterBroker: &[fixed(4)];
    UnregisterController: &[fixed(4)];
    DescribeTransactions: &[STRINGS];
    ListTransactions: &[STRINGS, numbers(8), fixed(8).since(1), STRING.since(2)];
    ConsumerGroupHeartbeat: &[
        STRING,
        STRING,
        fixed(4),
        STRING,
        STRING,
        fixed(4),
        STRINGS,
        STRING.since(1),
        STRING,
        structs(&[UUID, INDEXES]),
    ];
    ConsumerGroupDescribe: &[STRINGS, fixed(1)];
    ListConfigResources: &[numbers(1).since(1)];
    DescribeTopicPartitions: &[structs(&[STRING]), fixed(4), Field::new(Kind::NullableStruct(&[STRING, fixed(4)]))];
    ShareGroupHeartbeat: &[STRING, STRING, fixed(4), STRING, STRINGS];
    ShareGroupDescribe: &[STRINGS, fixed(1)];
    ShareFetch: &[STRING, STRING, fixed(24), fixed(2).since(2), ACKNOWLEDGEMENTS, structs(&[UUID, INDEXES])];
    ShareAcknowledge: &[STRING, STRING, fixed(4), fixed(1).since(2), ACKNOWLEDGEMENTS];
    AddRaftVoter: &[STRING, fixed(8), UUID, structs(&[STRING, STRING, fixed(2)]), fixed(1).since(1)];
    RemoveRaftVoter: &[STRING, fixed(4), UUID];
    StreamsGroupHeartbeat: &[
        STRING,
        STRING,
        fixed(8),
        STRING,
        STRING,
        fixed(4),
        Field::new(Kind::NullableStruct(&[fixed(4), SUBTOPOLOGIES])),
        TASKS,
        TASKS,
        TASKS,
        STRING,
        Field::new(Kind::NullableStruct(&[STRING, fixed(2)])),
        PAIRS,
        TASK_OFFSETS,
        TASK_OFFSETS,
        fixed(1),
    ];
    StreamsGroupDescribe: &[STRINGS, fixed(1), fixed(1).since(1)];
    DescribeShareGroupOffsets: &[structs(&[STRING, TOPIC_INDEXES])];
    AlterShareGroupOffsets: &[STRING, structs(&[STRING, structs(&[fixed(12)])])];
    DeleteShareGroupOffsets: &[STRING, structs(&[STRING])];
}
