//! The binary form of mirrors' records and requests.

use super::DecodeError;
use super::wire::{self, Reader, Wire, wire_enum, wire_struct};
use crate::controller::mirrors::{MirrorChange, MirrorChanged, SourceTopic};
use crate::mirrors::{MirrorRecord, MirrorSettings, MirroredTopic, Owned, PartitionFlag, Phase, SourceConfig};

wire_enum! {
    MirrorRecord {
        0 => Settings { mirror, settings },
        1 => Topic { topic_id, topic },
        2 => Flag { partition, flag },
        3 => Promoted { mirror, topic, end_offsets },
        4 => Owned { mirror, item, is_owned },
        5 => LeaveBehind { mirror, kinds },
    }
}
wire_struct! {
    MirrorSettings {
        id, source, source_brokers, source_cluster_id, source_config, topics, exclude, copies_acls, copies_quotas,
        skips_deleted, throttle, is_paused, is_finished,
    }
}
wire_struct! { SourceConfig { values } }
wire_struct! { MirroredTopic { mirror, source_topic_id, phase } }
wire_enum! { Phase { 0 => Mirroring {}, 1 => Frozen { attempt }, 2 => Aborting {} } }
wire_enum! { PartitionFlag { 0 => Unverified {}, 1 => Stopped { reason, is_prefix }, 2 => Suspect {}, 3 => Empty {} } }
wire_enum! { Owned { 0 => Acl { 0: acl }, 1 => Quota { 0: entity } } }

wire_enum! {
    MirrorChange {
        0 => Create { 0: settings },
        1 => Update { before, after },
        2 => Resume {},
        3 => Delete {},
        4 => FollowTopics { 0: topics },
        5 => FollowSecurity { acls, quotas },
        6 => Flag { 0: flags },
        7 => SetPhase { topics, phase },
        8 => Promote { topics, phase, finishes_mirror },
        9 => LeaveBehind { 0: kinds },
    }
}
wire_struct! { SourceTopic { name, source_topic_id, topic_id, partition_count, replication_factor, configs } }
wire_struct! { MirrorChanged { decided, skipped } }
