//! Kafka's `message.timestamp.type`.

/// Whether the producer or the broker set a batch's timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    #[default]
    CreateTime,
    LogAppendTime,
}
