//! Converts fields that several services have.

use bytes::Bytes;
use vltava_types::{ErrorCode, PartitionIndex, TopicId, TopicPartition, Uuid};

use crate::CallError;

pub(crate) fn write_topic_id(id: TopicPartition) -> Bytes {
    Bytes::copy_from_slice(&id.topic_id.0.0)
}

pub(crate) fn read_partition(topic_id: &[u8], index: i32) -> Result<TopicPartition, CallError> {
    let id = topic_id.try_into().map_err(|_| CallError::Refused("a topic id must have 16 bytes".to_owned()))?;
    Ok(TopicPartition { topic_id: TopicId(Uuid(id)), partition: PartitionIndex(index) })
}

pub(crate) fn write_error_code<T>(result: &Result<T, ErrorCode>) -> i32 {
    result.as_ref().err().map_or(0, |error| error.code().into())
}

pub(crate) fn read_error_code(code: i32) -> Result<(), ErrorCode> {
    match i16::try_from(code).ok().and_then(ErrorCode::from_code) {
        Some(ErrorCode::None) => Ok(()),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
    }
}

/// Fails unless a response has one result for each of the request's `count` partitions.
pub(crate) fn one_each<T>(results: impl ExactSizeIterator<Item = T>, count: usize) -> Result<Vec<T>, CallError> {
    if results.len() != count {
        return Err(CallError::Refused(format!("{} results for {count} partitions", results.len())));
    }
    Ok(results.collect())
}
