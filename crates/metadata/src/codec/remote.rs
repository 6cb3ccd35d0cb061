//! The binary form of tiered storage's records and requests.

use super::DecodeError;
use super::wire::{self, Reader, Wire, wire_enum, wire_struct};
use crate::controller::remote::{RemoteChange, RemoteLeader};
use crate::remote::{RemoteRecord, RemoteSegment, SegmentId};

wire_enum! {
    RemoteRecord {
        0 => Store { store_id },
        1 => Generations { next },
        2 => Topic { topic_id, generation },
        3 => Append { partition, segments, epochs },
        4 => Trim { partition, start_offset },
    }
}
wire_struct! { RemoteSegment { id, size_bytes, max_timestamp, uploaded_at } }
wire_struct! { SegmentId { base_offset, end_offset, leader_epoch, nonce } }

wire_enum! {
    RemoteChange {
        0 => SetStore { before, after },
        1 => Append { leader, store_id, segment, epochs },
        2 => Trim { leader, start_offset },
    }
}
wire_struct! { RemoteLeader { partition, generation, leader_epoch } }
