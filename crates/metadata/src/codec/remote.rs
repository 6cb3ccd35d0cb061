//! The binary form of tiered storage's records and requests.

use super::DecodeError;
use super::wire::{self, Reader, Wire, wire_enum, wire_struct};
use crate::controller::remote::{RemoteChange, RemoteLeader, RestoreTopic};
use crate::remote::{
    BackupPoint, BackupSource, Claim, Holder, RemoteRecord, RemoteSegment, Restore, RestoreSource, RestoreState,
    SegmentId,
};

wire_enum! {
    RemoteRecord {
        0 => Store { store_id },
        1 => Generations { next },
        2 => Topic { topic_id, generation },
        3 => Append { partition, segments, epochs },
        4 => Trim { partition, start_offset },
        5 => Restore { partition, restore },
        6 => Claim { claim, holder, former_stores },
        7 => Unmoved { partition, end_offset },
        8 => Move { partition, segment },
        9 => Merge { partition, segment },
        20 => BackupSource { topic_id, source },
        21 => Backup { point },
    }
}
wire_struct! { Claim { sequence, nonce } }
wire_struct! { Holder { broker_id, interval_ms } }
wire_struct! { RemoteSegment { id, size_bytes, max_timestamp, uploaded_at } }
wire_struct! { SegmentId { base_offset, end_offset, leader_epoch, nonce } }

wire_enum! {
    RemoteChange {
        0 => ClaimStore { store_id, claim, holder, moves_segments },
        1 => Append { leader, store_id, segment, epochs },
        2 => Trim { leader, start_offset },
        3 => BeginRestore { 0: request },
        4 => ResumeRestore { topic_id, skips_damaged },
        5 => EndRestore { leader, damage },
        6 => EndMove { store_id },
        7 => Move { leader, store_id, segment },
        8 => CheckApplied { partition, offset },
        9 => Merge { leader, store_id, segment },
        10 => AdoptStore { store_id, claim, holder, next_generation },
        20 => RecordBackup { previous, point },
        21 => BeginBackupRestore { request, source },
        22 => EndRefill { partition, leader_epoch, state },
    }
}
wire_struct! { RemoteLeader { partition, generation, leader_epoch } }

wire_struct! { RestoreTopic { topic, source, offsets, leader_epoch, next_producer_id, skips_damaged, validate_only } }
wire_struct! { Restore { source, start_offset, end_offset, state } }
wire_struct! { BackupPoint { store_id, time, is_whole } }
wire_struct! { BackupSource { store_id, time, topic_id } }
wire_struct! { RestoreSource { store_id, generation } }
wire_enum! {
    RestoreState {
        0 => Copying { skips_damaged },
        1 => Stopped { reason },
        2 => Finished { leader_epoch, end_offset, max_timestamp, missing },
    }
}
