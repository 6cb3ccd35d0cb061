//! Encodes a Fetch response around its records, so that they need not be copied into the frame.
//!
//! The generated codec writes a response as one buffer that includes all records. Here it encodes only the enclosing
//! structures: the response without topics, each topic without partitions, and each partition without records. Each is
//! split at its omitted field, which is followed only by tagged fields. All parts of a frame share one buffer.

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_wire::{ResponseHeader, fetch_response::FetchableTopicResponse};
use kafka_wire_core::{ApiVersion, EncodeError, KafkaEncode};

use crate::messages::FetchResponse;
use crate::versions::ApiKey;

/// One part of a frame. The parts are written in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Bytes(Bytes),
    /// External records, by their index in `record_lengths`.
    Records(usize),
}

/// Encodes a frame. Each partition whose `records` is `None` gets external records. `record_lengths` gives their
/// lengths in response order.
pub fn encode_fetch_response(
    version: i16,
    correlation_id: i32,
    response: &FetchResponse,
    record_lengths: &[usize],
) -> Result<Vec<Part>, EncodeError> {
    let api = ApiKey::Fetch;
    let is_flexible = api.is_flexible(version);
    let header_version = ApiVersion::new(api.response_header_version(version));
    let mut header = ResponseHeader::default();
    header.correlation_id = correlation_id;
    let version = ApiVersion::new(version);
    let structures: usize = response.responses.iter().map(|topic| 1 + topic.partitions.len()).sum();
    let buffer = BytesMut::with_capacity((1 + structures) * TYPICAL_STRUCTURE_BYTES);
    let mut frame = Frame { buffer, gaps: Vec::with_capacity(record_lengths.len()), record_lengths, is_flexible };

    frame.buffer.put_i32(0);
    header.encode_into(&mut frame.buffer, header_version)?;
    let mut outer = FetchResponse::default();
    outer.throttle_time_ms = response.throttle_time_ms;
    outer.error_code = response.error_code;
    outer.session_id = response.session_id;
    outer.node_endpoints = response.node_endpoints.clone();
    // All flexible versions have the same fields before the topics. The other versions have no field after them.
    let before_topics = if is_flexible { Some(FLEXIBLE_BYTES_BEFORE_TOPICS) } else { None };
    let rest = frame.begin_array(&outer, version, before_topics, response.responses.len())?;
    for topic in &response.responses {
        frame.topic(topic, version)?;
    }
    frame.buffer.put(rest);
    frame.finish()
}

/// Throttle time, error code and session id.
const FLEXIBLE_BYTES_BEFORE_TOPICS: usize = 4 + 2 + 4;

/// Enough for a topic with an id, or for a partition without aborted transactions.
const TYPICAL_STRUCTURE_BYTES: usize = 48;

struct Frame<'a> {
    /// The frame without its external records.
    buffer: BytesMut,
    /// The positions in `buffer` where external records belong.
    gaps: Vec<usize>,
    record_lengths: &'a [usize],
    is_flexible: bool,
}

impl Frame<'_> {
    fn topic(&mut self, topic: &FetchableTopicResponse, version: ApiVersion) -> Result<(), EncodeError> {
        let mut outer = FetchableTopicResponse::default();
        outer.topic = topic.topic.clone();
        outer.topic_id = topic.topic_id;
        let rest = self.begin_array(&outer, version, None, topic.partitions.len())?;
        for partition in &topic.partitions {
            let start = self.buffer.len();
            partition.encode_into(&mut self.buffer, version)?;
            if partition.records.is_none() {
                assert!(partition.unknown_tagged_fields.is_empty(), "a response has no unknown tagged fields");
                self.records(start)?;
            }
        }
        self.buffer.put(rest);
        Ok(())
    }

    /// Encodes a message with an empty array, and replaces that array with the length prefix for `count` elements. The
    /// array is at `position`, or by default just before the tagged fields. Returns the bytes that follow it.
    fn begin_array<M: KafkaEncode>(
        &mut self,
        outer: &M,
        version: ApiVersion,
        position: Option<usize>,
        count: usize,
    ) -> Result<Bytes, EncodeError> {
        let start = self.buffer.len();
        outer.encode_into(&mut self.buffer, version)?;
        // An empty array, as the codec writes it.
        let (empty, after) = if self.is_flexible { (&[1][..], 1) } else { (&[0; 4][..], 0) };
        let position = position.map_or(self.buffer.len() - empty.len() - after, |position| start + position);
        let rest = match self.buffer[position..].strip_prefix(empty).expect("an empty array") {
            [0] => Bytes::from_static(&[0]),
            tagged_fields => Bytes::copy_from_slice(tagged_fields),
        };
        self.buffer.truncate(position);
        self.length("array", count)?;
        Ok(rest)
    }

    /// Replaces the null records of the partition that was encoded at `start` with external records.
    fn records(&mut self, start: usize) -> Result<(), EncodeError> {
        let length = *self.record_lengths.get(self.gaps.len()).expect("a length for each partition without records");
        let (null, no_tags): (&[u8], &[u8]) = if self.is_flexible { (&[0], &[0]) } else { (&[0xff; 4], &[]) };
        let fields = self.buffer.strip_suffix(no_tags).expect("a partition with records has no tagged fields");
        let position = fields.strip_suffix(null).expect("null records").len();
        assert!(position > start, "a partition has fields before its records");
        self.buffer.truncate(position);
        self.length("bytes", length)?;
        self.gaps.push(self.buffer.len());
        self.buffer.put(no_tags);
        Ok(())
    }

    fn length(&mut self, kind: &'static str, length: usize) -> Result<(), EncodeError> {
        let maximum = i32::MAX as usize;
        let wire = i32::try_from(length).map_err(|_| EncodeError::LengthOverflow { kind, length, maximum })?;
        if !self.is_flexible {
            self.buffer.put_i32(wire);
            return Ok(());
        }
        let mut rest = wire.unsigned_abs() + 1;
        while rest >= 0x80 {
            self.buffer.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.buffer.put_u8(rest as u8);
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Part>, EncodeError> {
        assert_eq!(self.gaps.len(), self.record_lengths.len(), "a partition without records for each length");
        let length = self.buffer.len() - 4 + self.record_lengths.iter().sum::<usize>();
        let prefix = i32::try_from(length).map_err(|_| EncodeError::FrameTooLarge { bytes: length })?;
        self.buffer[..4].copy_from_slice(&prefix.to_be_bytes());
        let buffer = self.buffer.freeze();
        let mut parts = Vec::with_capacity(2 * self.gaps.len() + 1);
        let mut start = 0;
        for (number, gap) in self.gaps.into_iter().enumerate() {
            parts.extend([Part::Bytes(buffer.slice(start..gap)), Part::Records(number)]);
            start = gap;
        }
        parts.push(Part::Bytes(buffer.slice(start..)));
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{Part, encode_fetch_response};
    use crate::frame::encode_response;
    use crate::make;
    use crate::messages::fetch_response::{FetchableTopicResponse, NodeEndpoint, PartitionData};
    use crate::messages::{FetchResponse, Uuid};
    use crate::versions::ApiKey;

    /// Each topic is a list of partitions, given as the length of their records and whether those are external.
    fn check(version: i16, topics: &[Vec<(usize, bool)>], has_endpoints: bool) {
        let response = |with_records: bool| {
            let topic = |partitions: &Vec<(usize, bool)>| {
                let partition = |&(length, elsewhere): &(usize, bool)| {
                    make!(PartitionData {
                        partition_index: 7,
                        high_watermark: 1 << 40,
                        log_start_offset: if version >= 5 { 3 } else { -1 },
                        aborted_transactions: Some(vec![]),
                        records: (with_records || !elsewhere).then(|| Bytes::from(vec![length as u8; length])),
                    })
                };
                let partitions = partitions.iter().map(partition).collect();
                if version >= 13 {
                    make!(FetchableTopicResponse { topic_id: Uuid::from_bytes([9; 16]), partitions })
                } else {
                    make!(FetchableTopicResponse { topic: "topic".into(), partitions })
                }
            };
            let mut response = make!(FetchResponse { responses: topics.iter().map(topic).collect() });
            if version >= 7 {
                response.session_id = 77;
            }
            if version >= 16 && has_endpoints {
                response.node_endpoints = vec![make!(NodeEndpoint { node_id: 3, host: "h".into(), port: 9 })];
            }
            response
        };
        let lengths: Vec<usize> = topics.iter().flatten().filter(|p| p.1).map(|p| p.0).collect();
        let parts = encode_fetch_response(version, 5, &response(false), &lengths).expect("encoded");
        let joined: Vec<u8> = parts
            .iter()
            .flat_map(|part| match part {
                Part::Bytes(bytes) => bytes.to_vec(),
                Part::Records(number) => vec![lengths[*number] as u8; lengths[*number]],
            })
            .collect();
        let whole = encode_response(ApiKey::Fetch, version, 5, &response(true)).expect("encoded");
        assert_eq!(joined, whole, "version {version}");
    }

    proptest! {
        #[test]
        fn parts_equal_the_frame_of_the_generated_codec(
            version in 4..=18_i16,
            topics in prop::collection::vec(prop::collection::vec((0..300_usize, any::<bool>()), 0..4), 0..4),
            has_endpoints in any::<bool>(),
        ) {
            check(version, &topics, has_endpoints);
        }
    }

    #[test]
    fn lengths_that_need_multibyte_varints() {
        for version in [4, 11, 12, 16, 18] {
            check(version, &vec![vec![(20_000, true); 150]; 2], true);
            check(version, &vec![vec![(3, true)]; 200], true);
        }
    }
}
