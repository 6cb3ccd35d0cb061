//! The part of StreamsGroupDescribe that the generated messages lack.

use bytes::BytesMut;
use kafka_wire_core::{EncodeTarget, Encoder};

use crate::messages::{ApiVersion, EncodeError, KafkaEncode, StrBytes, StreamsGroupDescribeResponse};

/// The only assignor of streams groups.
pub const ASSIGNOR: &str = "sticky";

/// Encodes a response with `AssignorName` (KIP-1357), which is the last field of each group from version 1 on. The
/// generated decoder cannot read that version, so clients must ask for version 0.
pub(crate) struct WithAssignorNames<'a>(pub &'a StreamsGroupDescribeResponse);

impl KafkaEncode for WithAssignorNames<'_> {
    fn encode<T: EncodeTarget>(&self, encoder: &mut Encoder<T>, version: ApiVersion) -> Result<(), EncodeError> {
        let assignor = StrBytes::from(ASSIGNOR);
        let mut fields = BytesMut::new();
        encoder.write_i32(self.0.throttle_time_ms)?;
        encoder.write_compact_array_len(self.0.groups.len())?;
        for group in &self.0.groups {
            assert!(group.unknown_tagged_fields.is_empty(), "the tagged fields must be the group's last byte");
            fields.clear();
            group.encode(&mut Encoder::new(&mut fields), version)?;
            encoder.write_raw_slice(&fields[..fields.len() - 1])?;
            encoder.write_compact_nullable_string((group.error_code == 0).then_some(&assignor))?;
            encoder.write_tagged_fields(&group.unknown_tagged_fields)?;
        }
        encoder.write_tagged_fields(&self.0.unknown_tagged_fields)
    }
}
